// Package e2e tests the oncemq binary from the outside: a process, a data directory and Kafka's
// protocol over TCP. The broker is not linked in, and the tests rely only on documented behavior.
//
// The binary is built once. Most tests share one broker and create their own topics; tests that
// stop, corrupt or measure a broker start their own. Tests run in parallel.
//
// Without build tags the tests need only Go and /bin/sh. The integration tag adds the multi-node
// fault tests and the tests that need bash, kcat, Chromium, strace, setpriv or unshare with user
// namespaces. The soak tag adds the upgrade test, enforces latency limits and runs one test at a
// time.
package e2e

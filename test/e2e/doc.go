// Package e2e tests the oncemq binary from the outside: a process, a data directory and Kafka's
// protocol over TCP. The broker is not linked in, and the tests rely only on documented behavior.
//
// The binary is built once. Most tests share one broker and create their own topics; tests that
// stop, corrupt or measure a broker start their own. Tests run in parallel.
//
// Without build tags, a few quick tests check both guarantees across a kill and on three nodes, and
// need only Go and /bin/sh. The tag integration adds all others, of which some need bash, kcat,
// Chromium, strace, setpriv or unshare with user namespaces. Together with it, the tag soak adds the
// upgrade test, enforces latency limits and runs one test at a time.
package e2e

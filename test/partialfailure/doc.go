// Package partialfailure tests that one bad node, disk or link of three does not stop the other
// two. Each test runs three broker processes and makes one operation of a disk or a link hang,
// crawl or fail while the rest works.
//
// The tests need Linux, but no privileges:
//
//	go test -tags integration ./test/partialfailure
//
// The brokers are the faultbroker binary of package brokerproc; -binary PATH runs one that was
// built from another commit. The fixtures are in cluster_test.go (nodes, metrics and logs),
// faults_test.go, topics_test.go and producer_test.go. Nodes are numbered from 0.
package partialfailure

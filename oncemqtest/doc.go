// Package oncemqtest runs real OnceMQ brokers inside a Go test, for any Kafka client.
//
//	cluster := oncemqtest.Start(t, oncemqtest.Nodes(3))
//	cluster.DropNextProduceResponse()
//	charge(cluster.Addrs(), "40.00") // the code under test
//	if records := cluster.Records("payments"); len(records) != 1 {
//		t.Errorf("got %d records, want 1", len(records))
//	}
//
// Each cluster has free ports on 127.0.0.1 and a temporary directory of its own, so tests can run
// in parallel. It ends with its test and leaves no goroutine, socket or file behind. Topics are
// created when a client asks for auto-creation, with one partition and up to three replicas.
//
// The brokers differ from `oncemq serve` in three ways. They skip fsync, so their data survives
// [Cluster.Kill] but not a crash of the machine. They accept writes until the disk has 1 MiB left.
// And consumer groups start at once: group.initial.rebalance.delay.ms is 0 and
// offsets.topic.num.partitions is 1.
//
// The package runs on Linux and macOS. It uses real sockets, so it does not work inside a
// [testing/synctest] bubble.
package oncemqtest

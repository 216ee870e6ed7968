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
// Package producer, sarama and kcat ask by default. franz-go needs kgo.AllowAutoTopicCreation, and
// kafka-go needs Writer.AllowAutoTopicCreation.
//
// # Speed
//
// One node starts within milliseconds. Three nodes take longer to start and to create a topic,
// because a new Raft group waits 100 ms before its first election.
//
// Clients add their own waits after a fault. franz-go refreshes its metadata at most every 5
// seconds unless you lower kgo.MetadataMinAge, and kafka-go within Transport.MetadataTTL.
//
// # Differences from oncemq serve
//
// The brokers skip fsync, so their data survives [Cluster.Kill] but not a crash of the machine.
// They have no HTTP server. They also have these defaults, which [Setting] overrides:
//
//	group.initial.rebalance.delay.ms=0      a new consumer group starts at once
//	offsets.topic.num.partitions=1          the first consumer group does not wait for 50 partitions
//	transaction.state.log.num.partitions=1  nor does the first transaction
//	disk.low.water.bytes=1048576            a nearly full disk does not fail tests
//	disk.reserve.bytes=4096                 a start allocates little disk space
//	wal.bytes=2097152                       the first produce creates only small files
//
// # Platforms
//
// The package runs on Linux and macOS. On Linux, a node's port stays reserved while the node is
// down. On macOS another socket can take the port, and [Cluster.Restart] then fails.
//
// A cluster uses real sockets, so it does not work inside a [testing/synctest] bubble.
package oncemqtest

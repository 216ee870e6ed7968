package oncemqtest_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/oncemqtest"
)

// charge stands for the code under test. Any Kafka client works; this one is franz-go.
func charge(brokers []string, amount string, options ...kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation())...)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	record := &kgo.Record{Topic: "payments", Value: []byte(amount)}
	if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
		log.Fatal(err)
	}
}

// A test calls Start(t) instead of New, and needs neither the error check nor Close.
func Example() {
	cluster, err := oncemqtest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	charge(cluster.Addrs(), "40.00")
	for _, r := range cluster.Records("payments") {
		fmt.Printf("offset %d: %s\n", r.Offset, r.Value)
	}
	// Output: offset 0: 40.00
}

// The retry after a lost response is a duplicate, unless the producer is idempotent.
func ExampleCluster_DropNextProduceResponse() {
	cluster, err := oncemqtest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	retrySoon := kgo.MetadataMinAge(10 * time.Millisecond)
	cluster.DropNextProduceResponse()
	charge(cluster.Addrs(), "without idempotence", retrySoon, kgo.DisableIdempotentWrite())
	cluster.DropNextProduceResponse()
	charge(cluster.Addrs(), "with idempotence", retrySoon)

	for _, r := range cluster.Records("payments") {
		fmt.Printf("offset %d: %s\n", r.Offset, r.Value)
	}
	fmt.Println("dropped responses:", cluster.DroppedProduceResponses())
	// Output:
	// offset 0: without idempotence
	// offset 1: without idempotence
	// offset 2: with idempotence
	// dropped responses: 2
}

// An acknowledged record survives the crash of its leader.
func ExampleCluster_Kill() {
	cluster, err := oncemqtest.New(oncemqtest.Nodes(3))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	cluster.CreateTopic("payments", 1)

	charge(cluster.Addrs(), "40.00")
	leader := cluster.Leader("payments", 0)
	cluster.Kill(leader)

	fmt.Println("new leader:", cluster.Leader("payments", 0) != leader)
	fmt.Println("records:", len(cluster.Records("payments")))
	// Output:
	// new leader: true
	// records: 1
}

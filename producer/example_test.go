package producer_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// The broker stores a payment, but its response is lost. The producer's retry is not stored again.
func Example() {
	cluster, err := oncemqtest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	cluster.DropNextProduceResponse()

	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.BootstrapServers()})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	stored, err := p.Send(context.Background(), producer.Record{Topic: "payments", Key: []byte("invoice-1"), Value: []byte("40.00")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("partition %d, offset %d\n", stored.Partition, stored.Offset)
	fmt.Println("responses lost:", cluster.DroppedProduceResponses())
	fmt.Println("records stored:", len(cluster.Records("payments")))
	// Output:
	// partition 0, offset 0
	// responses lost: 1
	// records stored: 1
}

func ExampleProducer_SendAsync() {
	cluster, err := oncemqtest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.BootstrapServers(), "linger.ms": "50"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	ctx := context.Background()
	for _, amount := range []string{"40.00", "12.50"} {
		p.SendAsync(ctx, producer.Record{Topic: "payments", Value: []byte(amount)}, func(stored producer.Metadata, err error) {
			fmt.Println(amount, "at offset", stored.Offset, "with error", err)
		})
	}
	if err := p.Flush(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// 40.00 at offset 0 with error <nil>
	// 12.50 at offset 1 with error <nil>
}

func ExampleSendError() {
	cluster, err := oncemqtest.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.BootstrapServers()})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	_, err = p.Send(context.Background(), producer.Record{Topic: "scans", Value: make([]byte, 2<<20)})
	switch {
	case errors.Is(err, producer.ErrNotStored):
		fmt.Println("not stored: sending it again creates no duplicate")
	case errors.Is(err, producer.ErrInDoubt):
		fmt.Println("in doubt: check the topic before sending it again")
	}
	if failure, ok := errors.AsType[*producer.SendError](err); ok {
		fmt.Println("Kafka error code:", failure.Code)
	}
	// Output:
	// not stored: sending it again creates no duplicate
	// Kafka error code: 10
}

func ExampleConfigError() {
	_, err := producer.New(map[string]string{"bootstrap.servers": "localhost:9092", "enable.idempotence": "true", "acks": "1"})
	if invalid, ok := errors.AsType[*producer.ConfigError](err); ok {
		fmt.Println(invalid.Key, invalid.Value)
		fmt.Println(invalid.Rule)
	}
	// Output:
	// acks 1
	// enable.idempotence=true conflicts with acks=1: it requires acks=all, retries above 0 and at most 5 requests in flight
}

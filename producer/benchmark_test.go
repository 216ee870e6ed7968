package producer_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// BenchmarkSendAsync compares the producer with plain franz-go, both with batches of up to 1 MB,
// and shows the cost of the default batch.size.
func BenchmarkSendAsync(b *testing.B) {
	for _, load := range []struct {
		name   string
		values [][]byte
	}{
		{"100B", [][]byte{make([]byte, 100)}},
		{"20KB", [][]byte{make([]byte, 20_000)}},
		{"alternating", [][]byte{make([]byte, 100), make([]byte, 20_000)}},
	} {
		measure := func(b *testing.B, send func(value []byte), flush func() error) {
			b.ReportAllocs()
			for i := range 1 + b.N {
				send(load.values[i%len(load.values)])
				if i == 0 || i == b.N {
					if err := flush(); err != nil {
						b.Fatal(err)
					}
				}
				if i == 0 { // the first record has created the topic and the connections
					b.ResetTimer()
				}
			}
			b.StopTimer()
		}
		b.Run(load.name+"/franz-go", func(b *testing.B) {
			client := kafkatest.NewFranz(b, kgo.SeedBrokers(oncemqtest.Start(b).Addrs()...), kgo.AllowAutoTopicCreation(),
				kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(5*time.Millisecond),
				kgo.MaxBufferedRecords(50_000), kgo.MaxBufferedBytes(32<<20))
			defer client.Close()
			done := func(_ *kgo.Record, err error) {
				if err != nil {
					b.Error(err)
				}
			}
			measure(b, func(value []byte) { client.Produce(b.Context(), &kgo.Record{Topic: "t", Value: value}, done) },
				func() error { return client.Flush(b.Context()) })
		})
		for _, batchSize := range []string{"1000000", "16384"} {
			b.Run(load.name+"/batch.size="+batchSize, func(b *testing.B) {
				p, err := producer.New(map[string]string{"bootstrap.servers": oncemqtest.Start(b).BootstrapServers(), "batch.size": batchSize})
				if err != nil {
					b.Fatal(err)
				}
				defer p.Close()
				measure(b, func(value []byte) { p.SendAsync(b.Context(), producer.Record{Topic: "t", Value: value}, nil) },
					func() error { return p.Flush(b.Context()) })
			})
		}
	}
}

package producer

import (
	"fmt"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/oncemqtest"
)

// Commands derive their limits from max.message.bytes, which can be as large as an int32. They do
// not pass through the ranges of the properties.
func TestHugeSizeLimitsRejectNoRecord(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.Addrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if _, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": new(fmt.Sprint(math.MaxInt32))}, "t"); err != nil {
		t.Fatal(err)
	}

	for _, requestBytes := range []int{100 << 20, 1 << 30, math.MaxInt32, math.MaxInt32 + 1<<20, 1<<32 + 1<<20, math.MaxInt} {
		for _, batchBytes := range []int{producerconfig.DefaultTopicBytes, math.MaxInt32} {
			config := producerconfig.Default()
			config.Brokers = cluster.Addrs()
			config.RequestBytes = requestBytes
			config.BufferBytes = requestBytes
			config.BatchBytes = batchBytes
			p, err := New(nil, Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Config = config })))
			if err != nil {
				t.Fatal(err)
			}

			for _, size := range []int{1, 1_200_000} {
				if _, err := p.Send(t.Context(), Record{Topic: "t", Value: make([]byte, size)}); err != nil {
					t.Errorf("max.request.size=%d, batch.size=%d: record of %d bytes: %v", requestBytes, batchBytes, size, err)
				}
			}
			if err := p.Shutdown(t.Context()); err != nil {
				t.Error(err)
			}
		}
	}
}

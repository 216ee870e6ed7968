package broker_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// BenchmarkCreateTopic creates topics in a cluster that has few, and in one that has thousands. Each
// iteration adds a topic, so run it with -benchtime 200x. The files are in memory.
func BenchmarkCreateTopic(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		for _, by := range []string{"none", "header"} {
			for _, existing := range []int{10, 3000} {
				b.Run(fmt.Sprintf("nodes=%d/dedup.by=%s/topics=%d", nodes, by, existing), func(b *testing.B) {
					benchmarkCreateTopic(b, brokertest.Start(b, nodes), by, existing)
				})
			}
		}
	}
}

func benchmarkCreateTopic(b *testing.B, c *brokertest.Cluster, by string, existing int) {
	admin := kadm.NewClient(kafkatest.NewFranz(b, kgo.SeedBrokers(c.Addr(1))))
	created := 0
	create := func(count int) {
		names := make([]string, count)
		for i := range names {
			created++
			names[i] = fmt.Sprint("topic", created)
		}

		results, err := admin.CreateTopics(b.Context(), 1, -1, map[string]*string{"dedup.by": &by}, names...)
		if err != nil || results.Error() != nil {
			b.Fatal(err, results.Error())
		}
	}

	for created < existing {
		create(min(existing, 100))
	}
	b.ReportAllocs()
	for b.Loop() {
		create(1)
	}
}

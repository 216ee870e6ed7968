package oncemqtest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/oncemqtest"
)

// BenchmarkLifecycle reports the mean time of each step of a typical test, in milliseconds.
func BenchmarkLifecycle(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			total := map[string]time.Duration{}
			measure := func(step string, run func()) {
				start := time.Now()
				run()
				total[step] += time.Since(start)
			}
			for b.Loop() {
				var c *oncemqtest.Cluster
				measure("start", func() { c = oncemqtest.Start(b, oncemqtest.Nodes(nodes)) })
				producer := newClient(b, c)
				measure("first-produce", func() { produce(b, producer, "40.00") })
				producer.Close()
				consumer := newClient(b, c, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(topic))
				measure("first-group-poll", func() {
					if err := consumer.PollFetches(testContext(b)).Err(); err != nil {
						b.Fatal(err)
					}
				})
				consumer.Close()
				measure("restart", func() { c.Restart(1) })
				measure("close", func() { _ = c.Close() }) // the cleanup reports the error
			}
			for step, sum := range total {
				b.ReportMetric(sum.Seconds()*1000/float64(b.N), step+"-ms")
			}
		})
	}
}

package api_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// BenchmarkLists compares the lists that the console polls with one page by name. The node has 2,000
// topics of two partitions, and 2,000 consumer groups that each read three of them.
func BenchmarkLists(b *testing.B) {
	const n = 2000
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	settings := brokertest.Settings("partition.max.per.node=10000", "offsets.topic.num.partitions=50")
	node := brokertest.Start(b, 1, brokertest.HTTP, settings).Broker(1)
	client, err := kgo.NewClient(kgo.SeedBrokers(node.Addr()))
	check(err)
	defer client.Close()
	admin, topics := kadm.NewClient(client), make([]string, n)
	for i := range topics {
		topics[i] = fmt.Sprint("topic-", i)
	}
	admin.SetTimeoutMillis(int32(patience.Milliseconds()))
	created, err := admin.CreateTopics(b.Context(), 2, 1, nil, topics...)
	check(err)
	check(created.Error())
	var commits sync.WaitGroup
	for i := range n {
		commits.Go(func() {
			var offsets kadm.Offsets
			for j := range 6 {
				offsets.AddOffset(topics[(i+j/2*97)%n], int32(j%2), 0, -1)
			}
			if err := admin.CommitAllOffsets(b.Context(), fmt.Sprint("group-", i), offsets); err != nil {
				b.Error(err)
			}
		})
	}
	commits.Wait()

	for _, list := range []string{
		"topics?limit=50", "topics?limit=20000&activity=true", "groups?limit=50", "groups?limit=20000", "groups?topic=topic-0",
	} {
		b.Run(list, func(b *testing.B) {
			var body []byte
			for b.Loop() {
				resp, err := http.Get("http://" + node.HTTPAddr() + "/v1/" + list)
				if err != nil {
					b.Fatal(err)
				}
				body, err = io.ReadAll(resp.Body)
				if resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK || strings.Contains(string(body), `"warnings"`) {
					b.Fatalf("%s, %v: %s", resp.Status, err, body[max(0, len(body)-500):])
				}
			}
			b.ReportMetric(float64(len(body))/1024, "KiB/response")
		})
	}
}

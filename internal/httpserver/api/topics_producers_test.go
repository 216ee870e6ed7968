package api_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

type producerPage struct {
	Producers []adminclient.Producer
	Total     int
	Warnings  []string
}

func (c *cluster) producerPage(t *testing.T, path string) (page producerPage) {
	t.Helper()
	c.do(t, "GET", "/v1/topics/"+path, "").want(t, 200, &page)
	return page
}

// produceAsNewProducers gives each partition that many producers, with one record each.
func (c *cluster) produceAsNewProducers(t *testing.T, topic string, counts ...int) {
	t.Helper()
	for i := range slices.Max(counts) {
		var records []*kgo.Record
		for partition, n := range counts {
			if i < n {
				records = append(records, &kgo.Record{Topic: topic, Partition: int32(partition)})
			}
		}
		client := c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		must(t, client.ProduceSync(testContext(t), records...).FirstErr())
		client.Close()
	}
}

func TestListProducers(t *testing.T) {
	c := shared(t)
	c.postTopic(t, "produced", `,"partition_count":4,"replication_factor":1`)
	c.produceAsNewProducers(t, "produced", 3, 0, 1, 3)
	identities := func(list []adminclient.Producer) (ids []string) {
		for _, p := range list {
			ids = append(ids, fmt.Sprint(p.Partition, "/", p.ID))
		}
		return ids
	}
	all := c.producerPage(t, "produced/producers").Producers
	if len(all) != 7 || all[0].ID >= all[1].ID || all[3].Partition != 2 || all[3].Next != 1 || !slices.Equal(all[3].Batches, []adminclient.Batch{{}}) {
		t.Fatalf("producers = %+v, want 7 by partition and ID, each with one batch", all)
	}
	for offset := range len(all) + 2 {
		for _, limit := range []int{1, 2, 5} {
			got := c.producerPage(t, fmt.Sprintf("produced/producers?offset=%d&limit=%d", offset, limit))
			want := identities(all[min(offset, 7):min(offset+limit, 7)])
			if !slices.Equal(identities(got.Producers), want) || got.Total != 7 || got.Warnings != nil {
				t.Errorf("offset %d, limit %d: %+v, want %v of 7", offset, limit, got, want)
			}
		}
	}
	if got := c.producerPage(t, "produced/producers?partition=3&offset=1"); got.Total != 3 || !slices.Equal(identities(got.Producers), identities(all[5:])) {
		t.Errorf("partition 3: %+v, want its last two producers of 3", got)
	}
}

package offline_test

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// committedOffsets replays __consumer_offsets like a coordinator, for partition 0 of a topic.
func committedOffsets(t *testing.T, n *nodetest.Node, topic string, names ...string) (offsets []int64) {
	t.Helper()
	log, _ := n.Topics().ByName(metadata.OffsetsTopic)
	all, _ := nodetest.ReadAll(t, n, log)
	groups := store.New(store.Settings{}, func() store.Timestamp { return 0 })
	for len(all) > 0 {
		h, _ := batch.ParseHeader(all)
		for r, err := range record.All(all[batch.HeaderSize:h.Size], h) {
			if err = errors.Join(err, groups.Replay(store.Record{Key: r.Key, Value: r.Value})); err != nil {
				t.Fatal(err)
			}
		}
		all = all[h.Size:]
	}
	for _, name := range names {
		c := groups.Committed(name, []store.Partition{{Topic: topic}})
		if offsets = append(offsets, -1); c[0].Offset != nil {
			offsets[len(offsets)-1] = c[0].Offset.Offset
		}
	}
	return offsets
}

package admin_test

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestFranzAdmin(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.AddTopic("a", 1)
	node.AddTopic("b", 1)
	h := servertest.Start(t, request.Config{}, node)
	defer h.Stop()
	admin := kadm.NewClient(h.FranzClient(t))
	defer admin.Close()
	ctx := t.Context()

	trims := kadm.Offsets{}
	trims.AddOffset("t", 0, 4, -1)
	trims.AddOffset("t", 1, -1, -1)
	results, err := admin.DeleteRecords(ctx, trims)
	if err != nil {
		t.Fatal(err)
	}
	for partition, want := range map[int32]int64{0: 4, 1: 3} {
		if a, ok := results.Lookup("t", partition); !ok || a.Err != nil || a.LowWatermark != want {
			t.Errorf("partition %d: unexpected DeleteRecords result %+v", partition, a)
		}
	}
	trims.AddOffset("t", 0, 10, -1)
	if results, err = admin.DeleteRecords(ctx, trims); err != nil || !errors.Is(results.Error(), kerr.OffsetOutOfRange) {
		t.Errorf("DeleteRecords past the end = %+v, %v; want OFFSET_OUT_OF_RANGE", results, err)
	}
	if starts, err := admin.ListStartOffsets(ctx, "t"); err != nil || starts["t"][0].Offset != 4 || starts["t"][1].Offset != 3 {
		t.Errorf("start offsets = %+v, %v; want 4 and 3", starts, err)
	}

	deletions, err := admin.DeleteTopics(ctx, "a", "missing", "t")
	if err != nil || deletions["a"].Err != nil || deletions["t"].Err != nil || !errors.Is(deletions["missing"].Err, kerr.UnknownTopicOrPartition) {
		t.Errorf("DeleteTopics = %+v, %v; want only the missing topic to fail", deletions, err)
	}
	if topics, err := admin.ListTopics(ctx); err != nil || len(topics) != 1 || !topics.Has("b") {
		t.Errorf("topics = %v, %v; want only b", topics.Names(), err)
	}
	h.WantNoLog()
}

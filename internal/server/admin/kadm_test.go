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
	answers, err := admin.DeleteRecords(ctx, trims)
	if err != nil {
		t.Fatal(err)
	}
	for partition, want := range map[int32]int64{0: 4, 1: 3} {
		if a, ok := answers.Lookup("t", partition); !ok || a.Err != nil || a.LowWatermark != want {
			t.Errorf("partition %d: %+v", partition, a)
		}
	}
	trims.AddOffset("t", 0, 10, -1)
	if answers, err = admin.DeleteRecords(ctx, trims); err != nil || !errors.Is(answers.Error(), kerr.OffsetOutOfRange) {
		t.Errorf("above the end: %+v, %v", answers, err)
	}
	if starts, err := admin.ListStartOffsets(ctx, "t"); err != nil || starts["t"][0].Offset != 4 || starts["t"][1].Offset != 3 {
		t.Errorf("offsets %+v, %v", starts, err)
	}

	deletions, err := admin.DeleteTopics(ctx, "a", "missing", "t")
	if err != nil || deletions["a"].Err != nil || deletions["t"].Err != nil || !errors.Is(deletions["missing"].Err, kerr.UnknownTopicOrPartition) {
		t.Errorf("deletions %+v, %v", deletions, err)
	}
	if topics, err := admin.ListTopics(ctx); err != nil || len(topics) != 1 || !topics.Has("b") {
		t.Errorf("topics %v, %v", topics.Names(), err)
	}
	h.WantNoLog()
}

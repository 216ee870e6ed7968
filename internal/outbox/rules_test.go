package outbox

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/producer"
)

func TestPromotionWithoutACheckpointWaitsForAResend(t *testing.T) {
	stored, found := store.IDs{Cluster: "first", Topic: "a"}, store.IDs{Cluster: "second", Topic: "b"}

	// A topic may not remember whether its promotion was forced.
	for _, forced := range []*bool{new(true), nil} {
		promotion := &adminclient.Promotion{SourceClusterID: "first", SourceTopicID: "a", Time: time.Unix(1e9, 0), Forced: forced}
		if since, err := missingSince(store.Destination{IDs: stored}, found, promotion, 0); !errors.As(err, new(resendError)) {
			t.Errorf("%s promotion: missingSince = %v, %v; want a resendError", promotion.Kind(), since, err)
		}
	}
}

func TestRowThatMayBeAConflictStaysPending(t *testing.T) {
	if result := newDelivery(producer.Receipt{ConflictUnknown: true}, nil).result(true); result.Outcome != store.Pending {
		t.Errorf("result = %+v, want none", result)
	}
}

// The standby's promotion names the first cluster forever, also after an operator has gone back to
// that.
func TestAbandonedStandbyIsNotFollowedAgain(t *testing.T) {
	d := store.Destination{IDs: store.IDs{Cluster: "first", Topic: "a"}, FormerTopicID: "b"}
	promotion := &adminclient.Promotion{SourceClusterID: "first", SourceTopicID: "a", Checkpoint: new(time.Unix(1e9, 0)), Forced: new(true)}

	if _, err := missingSince(d, store.IDs{Cluster: "second", Topic: "b"}, promotion, 0); !errors.As(err, new(resendError)) {
		t.Errorf("the abandoned topic: %v, want a resendError", err)
	}
	if _, err := missingSince(d, store.IDs{Cluster: "second", Topic: "c"}, promotion, 0); err != nil {
		t.Errorf("a new mirror in the same cluster: %v", err)
	}
}

func TestSkippingPausesInProportionToItsCost(t *testing.T) {
	var f fairness
	now := time.Unix(1e9, 0)
	var skipping, total time.Duration
	for range 1000 {
		// One key has the whole backlog, so a read that skips it is slow and finds nothing.
		took, busy := 10*time.Millisecond, [][]byte{[]byte("a")}
		if f.skipped != nil {
			took, busy = time.Second, nil
			skipping += took
		}

		f.noteRead(now, now.Add(took), busy != nil, busy)
		now = now.Add(took)
		total += took
	}

	if skipping < 2*time.Second || skipping > total/4 {
		t.Errorf("skipping took %v of %v", skipping, total)
	}
}

func TestFewLargeRowsMakeTheirKeyBusy(t *testing.T) {
	large := store.Row{Key: []byte("a"), Bytes: keyBytesMax / 2}
	if kept, busy := limitKeys([]store.Row{large, large, large, {Key: []byte("b")}}); len(kept) != 3 || len(busy) != 1 {
		t.Errorf("%d rows are kept and the keys %q are busy, want 3 and a", len(kept), busy)
	}
}

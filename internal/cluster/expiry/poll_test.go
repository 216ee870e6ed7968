package expiry

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/testutil/metatest"
)

func TestPollAgreesOnTheTime(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		votes map[int32]int64
		nodes []int32
		want  int64 // -1: no majority
	}{
		"the median":          {map[int32]int64{1: 9, 2: 5, 3: 1}, []int32{1, 2, 3}, 5},
		"not above this node": {map[int32]int64{1: 1, 2: 5, 3: 9}, []int32{1, 2, 3}, 1},
		"one down":            {map[int32]int64{1: 9, 3: 1}, []int32{1, 2, 3}, 1},
		"two down":            {map[int32]int64{1: 9}, []int32{1, 2, 3}, -1},
		"two replicas":        {map[int32]int64{1: 9, 2: 5, 3: 9}, []int32{1, 2}, 5},
		"one replica":         {map[int32]int64{1: 9, 2: 5, 3: 5}, []int32{1}, 9},
		"five replicas":       {map[int32]int64{1: 9, 2: 9, 3: 5, 4: 1, 5: 1}, []int32{1, 2, 3, 4, 5}, 5},
	} {
		p := &poll{self: 1, votes: map[int32]Vote{}}
		for node, vote := range test.votes {
			p.votes[node] = Vote{Now: time.UnixMilli(vote)}
		}
		now, ok := p.now(test.nodes)
		got := now.UnixMilli()
		if ok != (test.want >= 0) || ok && got != test.want {
			t.Errorf("%s: %d, %t; want %d", name, got, ok, test.want)
		}
	}
}

var noon = time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)

// newPoller returns the Poller of node 1 of three, which keeps offsets for an hour and whose clock
// is a year ahead. The nodes without a vote are down.
func newPoller(c *metatest.Cluster, votes map[transport.NodeID]Vote) *Poller {
	return &Poller{
		Self:    1,
		Now:     func() time.Time { return noon.AddDate(1, 0, 0) },
		Static:  settings.Defaults().With(keepingOffsets("60")),
		View:    c.View,
		Confirm: func(context.Context) error { return nil },
		Voters:  func() []int32 { return []int32{1, 2, 3} },
		Peers:   func() []transport.Peer { return []transport.Peer{{ID: 2}, {ID: 3}} },
		Ask: func(_ context.Context, peer transport.NodeID) (Vote, error) {
			if vote, up := votes[peer]; up {
				return vote, nil
			}
			return Vote{}, transport.ErrNotConnected
		},
	}
}

func keepingOffsets(minutes string) map[string]string {
	return map[string]string{"offsets.retention.minutes": minutes}
}

func offsetsRetention(v settings.Values) time.Duration { return v.OffsetsRetention }

func TestCutoffFollowsTheLongestSettingOfAnyNode(t *testing.T) {
	c := metatest.New(t, 3)
	pl := newPoller(c, map[transport.NodeID]Vote{2: {Now: noon, Static: keepingOffsets("120")}})
	wantAge := func(source string, want time.Duration) {
		t.Helper()
		now, cutoff, err := pl.Cutoff(t.Context(), offsetsRetention)
		if err != nil || !now.Equal(noon) || now.Sub(cutoff) != want {
			t.Errorf("%s: Cutoff = %v, %v, %v, want %v before noon", source, now, cutoff, err, want)
		}
	}
	wantAge("a node that responds", 2*time.Hour)

	// Node 3 is down, and this node learns of its last start only through the confirmation.
	pl.Confirm = func(ctx context.Context) error {
		note := metadata.Settings{settings.ExpiryNote: settings.FormatExpiry(keepingOffsets("180"))}
		return c.Execute(ctx, &metadata.AlterNodes{Node: 3, Change: metadata.Change{Set: note}})
	}
	wantAge("a node that is down", 3*time.Hour)
}

func TestFailedPollExpiresNothing(t *testing.T) {
	pl := newPoller(metatest.New(t, 3), nil)
	if _, _, err := pl.Cutoff(t.Context(), offsetsRetention); !errors.Is(err, errNoMajority) {
		t.Errorf("without peers: error = %v, want %v", err, errNoMajority)
	}

	pl.Confirm = func(context.Context) error { return context.DeadlineExceeded }
	if got := pl.ProducerExpiration(t.Context()); got != math.MaxInt64 {
		t.Errorf("under unconfirmed metadata, producers expire after %v", got)
	}
}

func TestOnlyReplicaDoesNotDecideAlone(t *testing.T) {
	c := metatest.New(t, 3)
	topic := c.CreateTopic("payments", 1)
	pl := newPoller(c, map[transport.NodeID]Vote{2: {Now: noon}})
	pl.Voters = func() []int32 { return []int32{1} }

	p, err := pl.take(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := pl.deciders(p, &topic.Partitions[0]); !slices.Equal(got, []int32{1, 2}) {
		t.Errorf("deciders = %v, want the nodes that responded", got)
	}
}

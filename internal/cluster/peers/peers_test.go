package peers

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

type fakeDirectory map[transport.NodeID]transport.Peer

func (d fakeDirectory) SetPeers(peers []transport.Peer) {
	clear(d)
	for _, p := range peers {
		d[p.ID] = p
	}
}

func (d fakeDirectory) Peer(node transport.NodeID) (transport.Peer, bool) {
	p, ok := d[node]
	return p, ok
}

func TestOnlyConfirmedMetadataDropsAnUnlistedPeer(t *testing.T) {
	saved := []transport.Peer{{ID: 2}, {ID: 3}}
	directory := fakeDirectory{}
	directory.SetPeers(saved)
	var r Roster
	var last string
	r.Init(directory, func(c Change) { last = fmt.Sprint("joined ", c.Joined, ", left ", c.Left) })
	r.Start(saved)

	r.Follow([]metadata.Node{{ID: 2, State: metadata.NodeRemoved}, {ID: 4}})
	if want := "joined [4], left [2]"; last != want || !r.Admits(3) || r.Admits(2) {
		t.Errorf("before Confirm: %s, want %s; the transport has %v", last, want, directory)
	}

	r.Confirm()
	if want := "joined [], left [3]"; last != want || r.Admits(3) {
		t.Errorf("after Confirm: %s, want %s; the transport has %v", last, want, directory)
	}
}

// startPolling polls nodes 2 and 3, which respond with report, until ctx ends.
func startPolling(ctx context.Context, report func(transport.NodeID, raftid.Index) Report) *Statuses {
	others := []transport.Peer{{ID: 2}, {ID: 3}}
	s := new(Statuses)
	s.Init(StatusConfig{
		Self:       1,
		Logger:     slog.New(slog.DiscardHandler),
		Now:        time.Now,
		Settings:   func() map[string]string { return nil },
		Peers:      func() []transport.Peer { return others },
		BeforePoll: func(transport.NodeID) {},
		Call: func(_ context.Context, node transport.NodeID, _ uint8, body []byte) ([]byte, error) {
			return json.Marshal(report(node, raftid.Index(binary.BigEndian.Uint64(body))))
		},
	})
	s.SetPeers(others)
	go s.Run(ctx)
	synctest.Wait()
	return s
}

func TestBehindPollsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startPolling(t.Context(), func(node transport.NodeID, awaited raftid.Index) Report {
			if node == 3 {
				return Report{}
			}
			return Report{Applied: awaited}
		})

		s.Behind(7)
		synctest.Wait()
		if behind, _ := s.Behind(7); !slices.Equal(behind, []transport.NodeID{3}) {
			t.Errorf("behind = %v, want only node 3", behind)
		}
	})
}

func TestClusterTimeFollowsARecentMajority(t *testing.T) {
	for _, c := range []struct{ ahead2, ahead3, want time.Duration }{
		{ahead2: time.Hour},
		{ahead2: ClockSkewMax, ahead3: ClockSkewMax},
		{ahead2: time.Hour, ahead3: time.Minute, want: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			ahead := map[transport.NodeID]time.Duration{2: c.ahead2, 3: c.ahead3}
			s := startPolling(ctx, func(node transport.NodeID, _ raftid.Index) Report {
				return Report{Clock: time.Now().Add(ahead[node]).UnixMilli()}
			})
			if got := time.Until(s.ClusterTime()); got != c.want {
				t.Errorf("peers ahead by %v: correction = %v, want %v", ahead, got, c.want)
			}

			stop()
			time.Sleep(StatusAgeMax + time.Second)
			if got := time.Until(s.ClusterTime()); got != 0 {
				t.Errorf("correction from outdated statuses = %v, want none", got)
			}
		})
	}
}

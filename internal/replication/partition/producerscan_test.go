package partition

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Concurrent scans during writes each list all producers, at least as of the call.
func TestConcurrentProducerScansAreComplete(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	const producers = 10_000 // several chunks
	for id := range batch.ProducerID(producers) {
		s.accepted(next(id, 0))
	}
	s.clock.Advance(time.Second)
	var asking sync.WaitGroup
	for range testsize.Pick(4, 20) {
		asking.Go(func() {
			for range testsize.Pick(2, 5) {
				known, err := s.partition.Producers(t.Context())
				if err != nil || len(known.List) != producers {
					t.Errorf("%d producers, %v", len(known.List), err)
					return
				}
				for i := range known.List {
					if r := &known.List[i]; r.ID != batch.ProducerID(i) || known.LogTime-r.Clock() != 1000 {
						t.Errorf("position %d: %+v at log time %d", i, *r, known.LogTime)
						return
					}
				}
			}
		})
	}
	for sequence := range batch.Sequence(200) {
		s.accepted(next(7, sequence+1))
	}
	asking.Wait()
	known, err := s.partition.Producers(t.Context())
	must(t, err)
	if r := &known.List[7]; r.LastSequence() != 200 || r.Batches() != 5 {
		t.Errorf("producer 7: %+v", *r)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.partition.Producers(gone); err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	s.close()
	if _, err := s.partition.Producers(t.Context()); !errors.Is(err, raftgroup.ErrStopped) {
		t.Errorf("closed: %v", err)
	}
	if _, err := OpenOffline(3, errors.New("corrupt")).Producers(t.Context()); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("offline: %v", err)
	}
}

func TestCloseEndsProducerScans(t *testing.T) {
	for i := range 20 {
		s := openStack(t, memfs.New(), 1)
		s.accepted(next(1, 0))
		var asking sync.WaitGroup
		for range 8 {
			asking.Go(func() {
				for {
					if _, err := s.partition.Producers(t.Context()); err != nil {
						if !errors.Is(err, raftgroup.ErrStopped) {
							t.Error(fmt.Errorf("round %d: %w", i, err))
						}
						return
					}
				}
			})
		}
		s.close()
		asking.Wait()
	}
}

// An idle time counts from the last batch on every replica, although the clock entry before that
// batch is older. It keeps growing after a failover, at which log time falls back.
func TestIdleTimeCountsFromTheLastBatch(t *testing.T) {
	c := newCluster(t, 205, nil)
	wantIdle := func(n *clusterNode, want ...time.Duration) {
		t.Helper()
		scan := n.p.scanner.join(0, func() bool { return n.p.loop.Post(n.p.scanProducers) })
		c.Run()
		if scan.err != nil || len(scan.producers.List) != len(want) {
			t.Fatalf("node %d: %d producers, %v; want %d", n.ID, len(scan.producers.List), scan.err, len(want))
		}
		for _, r := range scan.producers.List {
			if idle := time.Duration(r.Idle(scan.producers.LogTime)) * time.Millisecond; idle.Round(time.Second) != want[r.ID] {
				t.Errorf("node %d: producer %d is idle for %v, want %v", n.ID, r.ID, idle, want[r.ID])
			}
		}
	}
	l := c.leader()
	l.stored(next(0, 0))
	l.stored(next(1, 0))
	c.Advance(45 * time.Second)
	l.stored(next(1, 1))
	c.Advance(time.Second)
	follower, third := c.others(l)
	wantIdle(l, 46*time.Second, time.Second)
	wantIdle(follower, 46*time.Second, time.Second)

	c.Advance(3 * time.Minute)
	l.Kill(true)
	l = c.leader(l.ID)
	c.Advance(10 * time.Second)
	l.stored(next(0, 1))
	wantIdle(l, 0, 10*time.Second)

	// The remaining follower has counted the time before the failover, until the next clock entry.
	if follower == l {
		follower = third
	}
	c.Advance(2 * time.Minute)
	l.stored(next(1, 2))
	c.Advance(time.Second)
	wantIdle(l, 121*time.Second, time.Second)
	wantIdle(follower, 131*time.Second, time.Second)
	if got, want := follower.p.sm.table.AppendTo(nil), l.p.sm.table.AppendTo(nil); !bytes.Equal(got, want) {
		t.Errorf("with different idle times: follower's encoded state = %x, want the leader's %x", got, want)
	}
}

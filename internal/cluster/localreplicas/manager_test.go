package localreplicas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

func TestSmallTopicOpensBeforeALargeOneIsDone(t *testing.T) {
	p := New(1, metadata.FirstIncarnation, NewLimit(metadata.PartitionsMax), NewMembers(0))
	for i, partitions := range []int{metadata.PartitionsPerTopicMax, 2} {
		p.Add(&metadata.Topic{
			Name: fmt.Sprint(partitions), ID: [16]byte{byte(i)},
			Partitions: slices.Repeat([]metadata.Partition{{Replicas: []int32{1}}}, partitions),
		}, &partition.Settings{})
	}
	var got []string
	for range 6 {
		j, _ := p.next()
		got = append(got, fmt.Sprintf("%s/%d", j.Topic().Name, j.Index()))
	}
	if want := []string{"10000/0", "2/0", "10000/1", "2/1", "10000/2", "10000/3"}; !slices.Equal(got, want) {
		t.Errorf("jobs = %v, want %v", got, want)
	}
}

// fakeDisk runs a manager for node 1, and opens replicas without files.
type fakeDisk struct {
	*Manager

	mu      sync.Mutex
	stored  map[raftid.Group]raftid.Replica
	openErr error
}

// errFake marks the replicas that a fakeDisk has opened, as opposed to placeholders.
var errFake = errors.New("fake replica")

func (d *fakeDisk) Group(g raftid.Group) (statefile.GroupState, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	id, ok := d.stored[g]
	return statefile.GroupState{Replica: id, Live: ok}, ok
}

func (d *fakeDisk) HasReplica(g raftid.Group) bool {
	_, ok := d.Group(g)
	return ok
}

func (d *fakeDisk) open(o Opening) (*partition.Replica, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.openErr != nil {
		return nil, d.openErr
	}
	d.stored[o.Slot.Group()] = o.Replica
	return partition.OpenOffline(1, errFake), nil
}

func (d *fakeDisk) remove(groups ...raftid.Group) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range groups {
		delete(d.stored, g)
	}
}

// isOpen reports whether a partition has an opened replica once the workers are idle.
func (d *fakeDisk) isOpen(index int32) bool {
	synctest.Wait()
	r, ok := d.Replica([16]byte{}, index)
	return ok && r.Status().Offline == errFake
}

func startManager(t *testing.T) *fakeDisk {
	d := &fakeDisk{
		Manager: New(1, metadata.FirstIncarnation, NewLimit(10), NewMembers(0)),
		stored:  map[raftid.Group]raftid.Replica{},
	}
	d.Start()
	go d.Run(t.Context(), WorkerConfig{
		State:      d,
		Logger:     slog.New(slog.DiscardHandler),
		Open:       d.open,
		HandOver:   func(context.Context, raftgroup.Member) {},
		Retire:     func(Slot, raftid.Replica) error { return nil },
		Remove:     d.remove,
		OnOffline:  func(Opening, error) {},
		OnLeft:     func() {},
		OnRetried:  func() {},
		OnDiskFull: func(error) {},
		Ready:      func() bool { return false },
		Fatal:      func(err error) { t.Errorf("fatal: %v", err) },
	})
	return d
}

// place adds or changes a topic whose partition i is Raft group i+1, on nodes[i].
func (d *fakeDisk) place(nodes ...int32) *metadata.Topic {
	t := &metadata.Topic{Name: "t"}
	for i, node := range nodes {
		t.Partitions = append(t.Partitions, metadata.Partition{Group: uint64(i + 1), Replicas: []int32{node}})
	}
	d.Add(t, &partition.Settings{})
	return t
}

func TestReplayOpensOnlyExistingReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startManager(t)
		d.stored[1] = metadata.ReplicaID(1, metadata.FirstIncarnation)
		d.place(1, 1)
		if !d.isOpen(0) || d.isOpen(1) {
			t.Errorf("open during the replay: %t and %t, want only the first", d.isOpen(0), d.isOpen(1))
		}

		d.EndReplay()
		if !d.isOpen(1) {
			t.Error("the missing replica was not created after the replay")
		}
	})
}

func TestFailedOpenDuringAStart(t *testing.T) {
	for _, c := range []struct {
		err                 error
		failsStart, retried bool
	}{
		{err: datadir.ErrCorrupt},
		{err: vfs.ErrDiskFull, retried: true},
		{err: vfs.ErrSync, failsStart: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := startManager(t)
			d.EndReplay()
			d.openErr = c.err
			d.place(1)
			if err := d.AwaitAllOpen(t.Context()); (err != nil) != c.failsStart {
				t.Errorf("%v: AwaitAllOpen = %v", c.err, err)
			}

			d.openErr = nil
			d.Resume()
			if open := d.isOpen(0); open != c.retried {
				t.Errorf("%v: open after Resume = %t", c.err, open)
			}
		})
	}
}

func TestMovesAndDeletionsReturnCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := startManager(t)
		d.EndReplay()
		d.place(1, 1, 2)
		synctest.Wait()

		topic := d.place(2, 2, 1)
		if d.isOpen(0) || !d.isOpen(2) || d.limit.Available() != 9 {
			t.Errorf("after the move: %d replicas and capacity %d", len(d.Replicas()), d.limit.Available())
		}

		d.Remove(topic)
		if d.isOpen(2) || d.HasReplica(3) || d.limit.Available() != 10 {
			t.Errorf("after the deletion: files of %v and capacity %d", d.stored, d.limit.Available())
		}
	})
}

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// rebuildInterval is how often a rebuild that was not granted is requested again.
const rebuildInterval = time.Second

var (
	errRebuildNeedsLeader = errors.New("a majority of the replicas must be in sync without this one, and one of them intact")
	errLostEntries        = errors.New("log lacks entries that this replica has acknowledged")
)

// rebuilder holds the local replicas that wait for the metadata to grant their rebuild.
type rebuilder struct {
	node *Node

	mu      sync.Mutex
	pending map[metadata.PartitionID]*rebuildRequest
	added   chan struct{} // capacity 1
}

type rebuildRequest struct {
	replica seglog.ReplicaID
	why     error
	// obstacle is the reason for waiting that was last logged. It belongs to rebuilder.run.
	obstacle string
}

func (r *rebuilder) init() {
	r.pending, r.added = map[metadata.PartitionID]*rebuildRequest{}, make(chan struct{}, 1)
}

// request asks for a partition's current local replica to be replaced by a new one, which
// copies the leader's log. It does not block, and may be called repeatedly. The request stays until
// it is granted, which takes cluster version 2 and a majority of the other replicas in sync. The
// old files are kept until the new replica votes, if both fit on the disk.
func (r *rebuilder) request(id metadata.PartitionID, why error) {
	replica := r.node.placer.ReplicaID(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.pending[id]; replica != 0 && (known == nil || known.replica != replica) {
		r.pending[id] = &rebuildRequest{replica: replica, why: why}
		workqueue.Signal(r.added)
	}
}

// requestOnly requests the rebuilds of some partitions, and withdraws the other requests that have the
// same reason.
func (r *rebuilder) requestOnly(ids []metadata.PartitionID, why error) {
	for _, id := range ids {
		r.request(id, why)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.pending, func(id metadata.PartitionID, request *rebuildRequest) bool {
		return errors.Is(request.why, why) && !slices.Contains(ids, id)
	})
}

// cancel withdraws a request of rebuilder.request, unless it is being granted already.
func (r *rebuilder) cancel(id metadata.PartitionID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, id)
}

// reason returns the reason of a pending request of rebuilder.request, or nil.
func (r *rebuilder) reason(id metadata.PartitionID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if request := r.pending[id]; request != nil {
		return request.why
	}
	return nil
}

// run proposes the requested rebuilds until the node is closed.
func (r *rebuilder) run() {
	for {
		r.mu.Lock()
		pending := maps.Clone(r.pending)
		r.mu.Unlock()
		var due <-chan time.Time
		for id, request := range pending {
			if !r.try(id, request) {
				due = time.After(rebuildInterval)
				continue
			}
			r.mu.Lock()
			if r.pending[id] == request {
				delete(r.pending, id)
			}
			r.mu.Unlock()
		}
		select {
		case <-r.node.running.Done():
			return
		case <-r.added:
		case <-due:
		}
	}
}

// try reports whether a request is granted or obsolete.
func (r *rebuilder) try(id metadata.PartitionID, request *rebuildRequest) bool {
	n := r.node
	view, err := n.announcedView()
	if err != nil {
		return false
	}
	p, _ := view.Placement(id)
	if current, _ := p.On(n.NodeID()); current != request.replica {
		return true
	}
	topic, _ := view.ByID(id.Topic)
	logger := n.events.With("topic", topic.Name, "partition", id.Partition)
	switch {
	case view.Version() < metadata.Version2:
		err = metadata.ErrNotFinalized
	case !r.ledWithoutThisNode(topic, id.Partition):
		err = errRebuildNeedsLeader
		if remedy := advice.ForPartition(topic, id.Partition, n.leaders, n.Up); remedy != "" {
			err = fmt.Errorf("%w; otherwise %s", err, remedy)
		}
	default:
		err = r.propose(view, &metadata.Rebuild{PartitionID: id, Replica: request.replica})
	}
	request.log(logger, err)
	return err == nil
}

// propose commits a rebuild, unless the local metadata already rejects it. A request may wait for
// hours, and each rejected attempt would add an entry to the metadata log.
func (r *rebuilder) propose(view *metadata.View, rebuild *metadata.Rebuild) error {
	if err := view.CheckRebuild(rebuild); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(r.node.running, reconcileTimeout)
	defer cancel()
	return r.node.client.Execute(ctx, rebuild)
}

func (r *rebuildRequest) log(logger *slog.Logger, obstacle error) {
	switch {
	case obstacle == nil:
		logger.Warn("rebuilding replica from the leader", "reason", r.why)
	case obstacle.Error() != r.obstacle:
		r.obstacle = obstacle.Error()
		logger.Warn("replica cannot be rebuilt yet", "reason", r.why, "error", obstacle)
	}
}

// ledWithoutThisNode reports whether a partition would keep its leader and a majority in sync if
// the local replica stopped. A local leader counts, since any follower in the ISR can succeed it.
// One of the others must be intact, or the local replica may hold the only good copy of an entry.
func (r *rebuilder) ledWithoutThisNode(t *metadata.Topic, partition int32) bool {
	l := r.node.Leadership(t, partition)
	fault := func(node int32) leaders.Fault {
		return r.node.leaders.Fault(uint32(node), seglog.GroupID(t.Partitions[partition].Group))
	}
	others := slices.DeleteFunc(slices.Clone(l.InSync), func(node int32) bool { return node == r.node.NodeID() || !r.node.Up(node) || !fault(node).Votes() })
	intact := slices.ContainsFunc(others, func(node int32) bool { return fault(node).Intact() })
	return l.Ready && intact && len(others) > len(t.Partitions[partition].Placement().Voters)/2
}

// A checksum entry shows that a replica's producer state differs from the leader's, but not which
// of them is wrong. So such a replica asks the voters for their results at the same entry. That
// makes the leader ask too, and whichever replica a majority contradicts is rebuilt.

package node

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A replica can be in sync and corrupt, because nothing has read its old records for days. So
// before a move gives up a copy, the leader has the replicas that stay read all their files back
// from their disks; see raftgroup.Target.Verify. What they find is patched from the copies that are
// still there.

const (
	// verifyRate is the speed of a verification in bytes per second, unless replica.catchup.rate is
	// higher. A lower rate would spare only the network, which a verification does not use.
	verifyRate = 256 << 20
	// verifyCallsMax limits a node's requests for verification in flight, to leave room for other
	// calls.
	verifyCallsMax = 4
)

// verifier queues the local logs that wait for their verification. They are read one at a time,
// smallest first, so that a small rebuild does not wait for all the moves of a balancing.
type verifier struct {
	node  *Node
	calls chan struct{} // holds a token for each verifiedAmong that makes calls

	mu    sync.Mutex
	queue []*storedLog  // each at most once
	added chan struct{} // capacity 1
}

// verification is the state of one log in the verifier, whose mutex guards it.
type verification struct {
	// requested and done are revisions. The log is queued or being read while requested is higher.
	requested, done uint64
	bytes           int64 // the size of the log when it was queued
}

// verifiedAmong returns those of a partition's replicas that are verified for a revision, and has
// the others verified.
//
// It waits for its turn once, and the wait does not count against the calls or the step that
// follows. Otherwise each of many simultaneous moves would use up its time in the queue, and none
// would end.
func (v *verifier) verifiedAmong(replicas []seglog.ReplicaID, id metadata.PartitionID, revision uint64) []seglog.ReplicaID {
	if len(replicas) == 0 {
		return nil
	}
	ctx := v.node.running
	select {
	case v.calls <- struct{}{}:
		defer func() { <-v.calls }()
	case <-time.After(reconcileTimeout): // the next round may have another target
		return nil
	case <-ctx.Done():
		return nil
	}
	return slices.DeleteFunc(slices.Clone(replicas), func(r seglog.ReplicaID) bool {
		rows, err := survey.Ask(ctx, v.node, r.Node(), survey.Request{Partitions: []metadata.PartitionID{id}, Verify: revision})
		return err != nil || rows[0].ID != r || rows[0].Unverified || !rows[0].Fault.Intact()
	})
}

// verify reports whether a local log has been read back for a revision, with all its snapshots
// intact. Other corruption shows in faultOf. A log that has not been read yet is queued.
func (v *verifier) verify(group seglog.GroupID, revision uint64) bool {
	s := v.node.repair.logs.get(group)
	if s == nil || s.log == nil {
		return false
	}
	v.mu.Lock()
	state := &s.verification
	done := state.done >= revision
	if !done && state.requested == state.done {
		manifest := s.log.Prefix().Manifest()
		state.bytes = manifest.Bytes() + manifest.KeyBytes()
		for _, segment := range s.log.Segments().Segments() {
			state.bytes += segment.Bytes
		}
		v.queue = append(v.queue, s)
		workqueue.Signal(v.added)
	}
	state.requested = max(state.requested, revision)
	v.mu.Unlock()
	return done && len(v.node.repair.logs.badSnapshots(s)) == 0
}

// run verifies the queued logs until the node is closed.
func (v *verifier) run() {
	for {
		select {
		case <-v.node.running.Done():
			return
		case <-v.added:
		}
		for s, revision := v.next(); s != nil; s, revision = v.next() {
			reader := scrubber{node: v.node, rate: max(verifyRate, v.node.settings().CatchUpRate), verifying: revision}
			reader.scrubLog(s)
			v.mu.Lock()
			if !reader.incomplete && v.node.running.Err() == nil {
				s.verification.done = revision
			}
			s.verification.requested = s.verification.done
			v.mu.Unlock()
		}
	}
}

// next takes the smallest log out of the queue, and returns it with its revision, or nil.
func (v *verifier) next() (*storedLog, uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.queue) == 0 {
		return nil, 0
	}
	s := slices.MinFunc(v.queue, func(a, b *storedLog) int { return cmp.Compare(a.verification.bytes, b.verification.bytes) })
	v.queue = slices.DeleteFunc(v.queue, func(other *storedLog) bool { return other == s })
	return s, s.verification.requested
}

// isObsolete reports whether the move with a revision has ended, or was canceled or replaced.
func (v *verifier) isObsolete(s *storedLog, revision uint64) bool {
	p, exists := v.node.Topics().Placement(s.partition())
	return !exists || p.Revision > revision || p.Revision == revision && p.Settled()
}

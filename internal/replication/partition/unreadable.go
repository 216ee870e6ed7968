package partition

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
)

// This file responds to a batch with the sequences of an original that this replica cannot read,
// because it is corrupt, the disk fails or the replica is offline. A success would lose the batch if
// it has other records. A repair or another leader can end each of those faults, so the batch gets a
// retriable error.
//
// The producer's later batches are in sequence, and five of them would push the original out of the
// window. Its retry would then get a sequence error. So they get a retriable error too.

// ErrOriginalUnreadable means that the batch has the sequences of one that cannot be read now. The
// batch may or may not be stored (Kafka error code 20).
var ErrOriginalUnreadable = errors.New("cannot read the stored batch with the same sequences")

// errAfterUncomparedRetry rejects a new batch whose producer just got ErrOriginalUnreadable.
var errAfterUncomparedRetry = fmt.Errorf("%w: an earlier batch is not compared with its original yet: %s",
	raftgroup.ErrNotLeader, batch.GapAdvice)

// postponedRetries has the latest batch of each producer that got ErrOriginalUnreadable, until it is
// compared. A producer may give up on that batch, so an entry also ends after reorder.RetryTimeout.
type postponedRetries struct {
	byProducer map[batch.ProducerID]postponedRetry
	swept      time.Time
}

type postponedRetry struct {
	id    batch.Identity
	until time.Time
}

func (p *postponedRetries) add(id batch.Identity, now time.Time) {
	if now.Sub(p.swept) > reorder.RetryTimeout {
		maps.DeleteFunc(p.byProducer, func(_ batch.ProducerID, r postponedRetry) bool { return !now.Before(r.until) })
		p.swept = now
	}

	if p.byProducer == nil {
		p.byProducer = map[batch.ProducerID]postponedRetry{}
	}
	p.byProducer[id.ID] = postponedRetry{id: id, until: now.Add(reorder.RetryTimeout)}
}

func (p *postponedRetries) remove(id batch.Identity) {
	if p.byProducer[id.ID].id == id {
		delete(p.byProducer, id.ID)
	}
}

// holdUp reports whether a new batch must wait for a postponed retry.
func (p *postponedRetries) holdUp(id batch.Identity, now time.Time) bool {
	r, found := p.byProducer[id.ID]
	return found && r.id.Epoch == id.Epoch && now.Before(r.until)
}

// respondUnreadable responds to a batch whose original, which d names, cannot be read.
func (sm *stateMachine) respondUnreadable(s *Submission, d dedupe.Decision) {
	switch offline := sm.raft.Offline(); {
	case !sm.settings.RejectReuse && !sm.keys.Pending().Enabled(): // other records would be acknowledged too
		sm.acknowledgeRetry(s, d, ReuseUnknown)
	case offline != nil && sm.raft.IsReplicated(): // a closed connection makes the client find the next leader
		sm.reject(s, Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, offline)})
	default:
		sm.useRetryComparisons().postponed.add(s.Header.Identity(), sm.raft.Now())
		sm.reject(s, Ack{Err: ErrOriginalUnreadable})
	}
}

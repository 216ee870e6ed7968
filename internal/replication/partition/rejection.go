package partition

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// pendingRejection is a fatal error for a batch. A client does not retry after one, so it is held
// until nothing can invalidate it.
//
// In a replicated group, a majority must confirm this leader after the decision; otherwise another
// leader may have stored batches that this one does not know. In every group, the entries that the
// decision depends on must be applied: if one were lost in a failover or a crash, the batch might
// be valid after all.
//
// For example, a partitioned leader expects sequence 10, while its successor has stored 10-19. To
// the old leader, sequence 20 looks like a gap. No majority confirms that leader, so the
// producer gets a retriable error instead of OUT_OF_ORDER_SEQUENCE_NUMBER.
//
// Two successes are just as final and have no entry of their own, so they are held in the same way:
// that of a transactional retry (confirmRetry), and that of a marker which finds nothing to end
// (decideMarker).
type pendingRejection struct {
	response  response
	id        batch.Identity
	index     raftid.Index // last entry in flight at the decision
	confirmed bool
	// retry marks a transactional retry, which afterward still waits for its original.
	retry bool
}

// rejectFatal responds with ack once the rejection is certain, or with a retriable error if it
// cannot become certain on this replica.
func (sm *stateMachine) rejectFatal(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	sm.holdUntilCertain(&pendingRejection{response: sm.responseWithoutEntry(s, ack), id: s.Header.Identity()})
}

// confirmRetry is awaitOriginal for a transactional batch, which first has this leader confirmed.
//
// A deposed leader may have missed the marker of the original's transaction. A batch of the next
// transaction that reuses the sequences would look like a retry to it, and its success would let
// the client commit a transaction that lacks these records.
func (sm *stateMachine) confirmRetry(id batch.Identity, w response) {
	sm.holdUntilCertain(&pendingRejection{response: w, id: id, retry: true})
}

// holdUntilCertain keeps a response until the entries so far, staged ones included, are applied,
// and a majority has confirmed this leader. releaseRejections then sends it.
func (sm *stateMachine) holdUntilCertain(v *pendingRejection) {
	v.index = sm.raft.LastIndex() + raftid.Index(len(sm.entries))
	sm.rejections = append(sm.rejections, v)

	stillWaits := func() bool { return v.response.done != nil }
	sm.raft.ReadIndex(stillWaits, func(err error) {
		v.confirmed = err == nil
		if !v.confirmed {
			sm.cancelRejection(v, err)
		}
	})
}

// releaseRejections releases the rejections that are certain. They become certain in decision
// order.
func (sm *stateMachine) releaseRejections() {
	for len(sm.rejections) > 0 {
		v := sm.rejections[0]
		waits := v.response.done != nil // false once it is canceled
		if waits && (!v.confirmed || v.index > sm.raft.Applied()) {
			return
		}

		// A confirmed retry must still wait for its original, which takes over the response.
		if v.retry && waits {
			sm.awaitOriginal(v.id, v.response.ack.Decision, v.response)
			v.response = response{}
		}
		sm.respond(&v.response)

		sm.rejections[0] = nil
		sm.rejections = sm.rejections[1:]
	}
}

// cancelRejectionsAfter cancels the rejections that depend on entries after index.
func (sm *stateMachine) cancelRejectionsAfter(index raftid.Index, reason error) {
	for _, v := range sm.rejections {
		if v.index > index {
			sm.cancelRejection(v, reason)
		}
	}
}

// cancelRejection responds with reason instead, unless the rejection was released already.
func (sm *stateMachine) cancelRejection(v *pendingRejection, reason error) {
	if v.response.done == nil {
		return
	}

	// The original of a retry may be stored, so its error must not mean "not stored".
	if v.retry {
		reason = fmt.Errorf("%w: cannot confirm the retry: %s", raftgroup.ErrLeadershipLost, reason.Error())
	}
	sm.respondError(&v.response, reason)

	// The error has become a retriable one, so the producer will send the batch again.
	if sm.raft.IsReplicated() {
		sm.expectRetry(v.id)
	}
}

package partition

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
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
// the old leader, sequence 20 looks like a gap. No majority confirms that leader, so the producer
// gets a retriable error instead of OUT_OF_ORDER_SEQUENCE_NUMBER.
type pendingRejection struct {
	response  response
	id        batch.Identity
	index     seglog.Index // last entry in flight at the decision
	confirmed bool
	// retry marks a success that is held in the same way; see confirmRetry.
	retry bool
}

// rejectFatal responds with ack once the rejection is certain, or with a retriable error if it
// cannot become certain on this replica.
func (p *stateMachine) rejectFatal(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	p.hold(&pendingRejection{response: p.responseWithoutEntry(s, ack), id: s.Header.Identity()})
}

// confirmRetry is wait for a transactional batch, which first has this leader confirmed.
//
// A deposed leader may have missed the marker of the original's transaction. A batch of the next
// transaction that reuses the sequences would look like a retry to it, and its success would let
// the client commit a transaction that lacks these records.
func (p *stateMachine) confirmRetry(id batch.Identity, w response) {
	p.hold(&pendingRejection{response: w, id: id, retry: true})
}

func (p *stateMachine) hold(v *pendingRejection) {
	v.index = p.raft.LastIndex() + seglog.Index(len(p.entries))
	p.rejections = append(p.rejections, v)
	p.raft.ReadIndex(func() bool { return v.response.done != nil }, func(err error) {
		v.confirmed = err == nil
		if !v.confirmed {
			p.cancelRejection(v, err)
		}
	})
}

// releaseRejections releases the rejections that are certain. They become certain in decision
// order.
func (p *stateMachine) releaseRejections() {
	for len(p.rejections) > 0 {
		v := p.rejections[0]
		if v.response.done != nil && (!v.confirmed || v.index > p.raft.Applied()) {
			return
		}
		if v.retry && v.response.done != nil {
			p.wait(v.id, v.response.ack.Decision, v.response)
			v.response = response{}
		}
		p.respond(&v.response)
		p.rejections[0] = nil
		p.rejections = p.rejections[1:]
	}
}

// cancelRejectionsAfter cancels the rejections that depend on entries after index.
func (p *stateMachine) cancelRejectionsAfter(index seglog.Index, reason error) {
	for _, v := range p.rejections {
		if v.index > index {
			p.cancelRejection(v, reason)
		}
	}
}

// cancelRejection responds with reason instead, unless the rejection was released already.
func (p *stateMachine) cancelRejection(v *pendingRejection, reason error) {
	if v.response.done == nil {
		return
	}
	if v.retry { // the original may be stored (invariant 6)
		reason = fmt.Errorf("%w: cannot confirm the retry: %s", raftgroup.ErrLeadershipLost, reason.Error())
	}
	p.respondError(&v.response, reason)
	if p.raft.IsReplicated() {
		p.expectRetry(v.id)
	}
}

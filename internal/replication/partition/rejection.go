package partition

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// verdict is the answer that a batch must not be stored, on its way out. It makes a client give up, so it waits until nothing
// can make it untrue any more.
//
// In a group of several a majority has to confirm, after the decision, that this replica leads: else another one may have
// stored what it knows nothing of. And in every group the entries that the decision rests on have to be applied: were one of
// them lost with its leader, or with the process before it is on the disk, the batch might be in order after all.
type pendingRejection struct {
	response  response
	id        batch.Identity
	index     seglog.Index // of the last entry on its way at the decision
	confirmed bool
}

// verdict answers that a batch must not be stored, with ack, when that is certain, and with ErrNotLeader when it will not
// be here.
func (p *stateMachine) rejectFatal(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	v := &pendingRejection{response: responseTo(s, ack), id: s.Header.Identity(), index: p.LastIndex() + seglog.Index(len(p.entries))}
	p.rejections = append(p.rejections, v)
	p.ReadIndex(func(err error) {
		if v.confirmed = err == nil; !v.confirmed {
			p.cancelRejection(v, err)
		}
	})
}

// pronounce answers the verdicts that are certain. They become so in the order in which they were made.
func (p *stateMachine) releaseRejections() {
	for len(p.rejections) > 0 {
		v := p.rejections[0]
		if v.response.done != nil && (!v.confirmed || v.index > p.Applied()) {
			return
		}
		p.respond(&v.response)
		p.rejections[0] = nil
		p.rejections = p.rejections[1:]
	}
}

// overturn ends the verdicts that rest on entries behind an index.
func (p *stateMachine) cancelRejectionsAfter(index seglog.Index, reason error) {
	for _, v := range p.rejections {
		if v.index > index {
			p.cancelRejection(v, reason)
		}
	}
}

// unsay ends a verdict that will not be certain, unless it is answered.
func (p *stateMachine) cancelRejection(v *pendingRejection, reason error) {
	if v.response.done == nil {
		return
	}
	p.respondError(&v.response, reason)
	if p.MultiVoter() {
		p.expectRetry(v.id)
	}
}

package replica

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
type verdict struct {
	answer    answer
	stamp     batch.Identity
	index     seglog.Index // of the last entry on its way at the decision
	confirmed bool
}

// verdict answers that a batch must not be stored, with ack, when that is certain, and with ErrNotLeader when it will not
// be here.
func (p *partitionCore) verdict(s *Submission, ack Ack) {
	s.Done.Taken()
	ack.Base = -1
	v := &verdict{answer: answerTo(s, ack), stamp: s.Header.Identity(), index: p.last + seglog.Index(len(p.entries))}
	p.verdicts = append(p.verdicts, v)
	p.confirm(func(err error) {
		if v.confirmed = err == nil; !v.confirmed {
			p.unsay(v, err)
		}
	})
}

// pronounce answers the verdicts that are certain. They become so in the order in which they were made.
func (p *partitionCore) pronounce() {
	for len(p.verdicts) > 0 {
		v := p.verdicts[0]
		if v.answer.done != nil && (!v.confirmed || v.index > p.applied) {
			return
		}
		p.release(&v.answer)
		p.verdicts[0] = nil
		p.verdicts = p.verdicts[1:]
	}
}

// overturn ends the verdicts that rest on entries behind an index.
func (p *partitionCore) overturn(behind seglog.Index, reason error) {
	for _, v := range p.verdicts {
		if v.index > behind {
			p.unsay(v, reason)
		}
	}
}

// unsay ends a verdict that will not be certain, unless it is answered.
func (p *partitionCore) unsay(v *verdict, reason error) {
	if v.answer.done == nil {
		return
	}
	p.end(&v.answer, reason)
	if p.several() {
		p.comesAgain(v.stamp)
	}
}

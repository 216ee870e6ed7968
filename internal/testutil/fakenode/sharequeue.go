package fakenode

import (
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Shares implements request.Partition.
func (p *Partition) Shares() request.Shares {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if p.ShareQueue == nil {
		return emptyQueue{}
	}
	return p.ShareQueue
}

// emptyQueue never offers a record, and so has no locks.
type emptyQueue struct{}

func (q emptyQueue) Fetch(a *sharequeue.Acknowledgment, _ sharequeue.Fetch) {
	if a != nil {
		q.Acknowledge(*a)
	}
}

func (emptyQueue) Acknowledge(a sharequeue.Acknowledgment) { a.Done(share.ErrNotLocked) }
func (emptyQueue) Acquire(a sharequeue.Acquisition)        { a.Done(nil, nil) }
func (emptyQueue) EndSession(sharequeue.Session)           {}
func (emptyQueue) TurnBytes(share.Range, int) (int, error) { return 0, nil }

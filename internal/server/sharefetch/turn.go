package sharefetch

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	replicas "github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// A partition that has taken longer than slowCommit for a delivery comes last for slowFactor
	// times as long. So it takes only a small part of the time of a member that has other records.
	slowCommit = 250 * time.Millisecond
	slowFactor = 4
)

// delivery is what a request has read from one partition.
type delivery struct {
	frame *request.Frame
	// batches is the beginning of frame. Once the delivery is committed, it is trimmed to the acquired records.
	batches []byte
	trimmer trimmer
	// claim is the delivery's part of the request's records.
	claim    int
	proposed time.Time
	acquired []share.Acquired // nil until the delivery is committed
}

// takeTurn reads a partition, and asks for the locks of up to claim records.
func (f *call) takeTurn(p *partition, o sharequeue.Offer, claim int) {
	if f.fetching && !f.mayReceive() {
		f.stopFetching()
	}

	var found description
	switch {
	case !f.fetching:
	case f.beginDelivery(o):
		found = f.readTurn(p, o, claim)
	default:
		f.retry(p, 0)
	}

	a := sharequeue.Acquisition{
		Session:     f.session.name,
		Read:        found.read(),
		Records:     found.records,
		Secret:      o.Secret,
		Keys:        found.keys,
		Undecodable: found.undecodable,
		MaxRecords:  claim,
		Exact:       f.exact,
		LastAttempt: o.LastAttempt,
		Done:        func([]share.Acquired, error) bool { return false },
	}
	if p.delivery == nil {
		f.unclaim(claim)
	} else {
		a.Done = f.awaitDelivery(p, claim)
	}
	p.leader.Shares().Acquire(a)
}

// mayReceive reports whether the client can still have records, which a wait may have changed.
//
// Changed ACLs are left to the next request. A client that has hung up would use up an attempt:
// when a process with five members is killed, their waiting fetches would exhaust a record one
// after another.
func (f *call) mayReceive() bool {
	guard := f.c.Guard(f.c.Ctx)
	return guard.Policy() == f.policy && !f.c.Peer.HungUp()
}

// readTurn sets p.delivery and describes it. If there is none, the partition has failed or is asked
// again later.
func (f *call) readTurn(p *partition, o sharequeue.Offer, claim int) description {
	// Other partitions may have the rest of the request's records. A turn with keys stays whole, because only
	// the leader knows how many of its records can be delivered.
	turn := o.Turn
	cut := !o.Secret.Exists() && claim < f.maxRecords && int64(claim) < turn.Len()
	if cut {
		turn = firstOffsets(turn, int64(claim))
	}

	// If the leader has offered less than the fetch wants, it would not lock the rest of a batch either.
	found := newDescription(turn, o.Secret, claim, !f.exact && (cut || claim == f.maxRecords))
	below, err := f.belowMinimum(p, turn)
	if err == nil && !below {
		err = f.read(p, o.ReadCommitted, &found)
	}

	if p.delivery == nil {
		f.endDelivery()
		f.handleEmptyRead(p, turn[0].First, err)
	}
	return found
}

// firstOffsets returns the first n offsets of some ranges, which have more.
func firstOffsets(ranges share.Ranges, n int64) (first share.Ranges) {
	for _, r := range ranges {
		if r.Len() >= n {
			return append(first, share.Range{First: r.First, Next: r.First + batch.Offset(n)})
		}
		first = append(first, r)
		n -= r.Len()
	}
	return first
}

// handleEmptyRead handles a turn that has given the request no batch. err may be nil.
func (f *call) handleEmptyRead(p *partition, from batch.Offset, err error) {
	// The leader would offer the same turn again at once. It follows retention by itself.
	if err == nil || errors.Is(err, replicas.ErrOutOfRange) {
		p.passedOver = f.reads > 0
		f.retry(p, retryPause)
		return
	}

	// Java's client throws an exception on most other codes.
	f.LogStorageError("share fetch failed", p.topic, p.id.Partition, from, err)
	code := errcode.OfRead(err)
	if code != errcode.NotLeaderOrFollower {
		code = errcode.StorageError
	}
	f.fail(p, failure{code: code})
}

// awaitDelivery returns sharequeue.Acquisition.Done for p.delivery.
func (f *call) awaitDelivery(p *partition, claim int) func([]share.Acquired, error) bool {
	now := f.Now()
	p.delivery.claim = claim
	p.delivery.proposed = now
	p.committing.Store(true)
	f.deliveriesInFlight++
	f.commitDeadline = now.Add(commitWait)

	inbox := f.inbox
	return func(acquired []share.Acquired, err error) bool {
		p.committing.Store(false)
		return inbox.put(event{kind: delivered, partition: p, acquired: acquired, err: err})
	}
}

func (f *call) handleDelivery(p *partition, acquired []share.Acquired, err error) {
	now := f.Now()
	d := p.delivery
	f.deliveriesInFlight--
	f.endDelivery()
	p.noteDuration(now, now.Sub(d.proposed))

	if len(acquired) > 0 {
		d.acquired = acquired
		d.batches = d.trimmer.keepAcquired(d.batches, acquired)
		if f.session.lastAttempts.delivered {
			f.session.holder.noteLastAttempt(now)
		}
		if f.firstDelivery.IsZero() {
			f.firstDelivery = now
		}
		f.stopFetching()
		return
	}

	// The read had only gaps, or another member has been faster.
	f.unclaim(d.claim)
	f.dropDelivery(p)
	if err != nil {
		f.fail(p, failureOf(err))
	} else {
		f.retry(p, 0)
	}
}

// abandonDeliveries gives up on the deliveries in flight. The inbox must be closed, so that their
// partitions take the records back.
func (f *call) abandonDeliveries() {
	if f.deliveriesInFlight == 0 {
		return
	}

	now := f.Now()
	for _, p := range f.partitions {
		if p.delivery != nil && p.delivery.acquired == nil {
			waited := now.Sub(p.delivery.proposed)
			p.noteDuration(now, waited)
			f.reportLateCommit(now, p, waited)
			f.dropDelivery(p)
		}
	}
}

// reportLateCommit logs a delivery that has had all the time that its fetch could give it. To the
// member, the partition only looks empty.
func (f *call) reportLateCommit(now time.Time, p *partition, waited time.Duration) {
	if waited < commitWait {
		return
	}

	if suppressed, ok := f.lateCommitLog.Allow(now); ok {
		f.Log.Warn("share fetch ended before its delivery was committed; check the disks, or raise fetch.max.wait.ms",
			"share_group", loglimit.Text(f.session.key.group), "topic", p.topic.Name, "partition", p.id.Partition,
			"waited", waited, "suppressed", suppressed)
	}
}

func (p *partition) noteDuration(now time.Time, took time.Duration) {
	if took > slowCommit {
		p.slowUntil = now.Add(slowFactor * took)
	}
}

func (f *call) dropDelivery(p *partition) {
	f.bytesLeft += len(p.delivery.batches)
	f.reads--
	p.delivery.frame.Release()
	p.delivery = nil
}

// unclaim lets other turns have the records that one has not used.
func (f *call) unclaim(claim int) {
	if f.fetching {
		f.inbox.want(claim)
	}
}

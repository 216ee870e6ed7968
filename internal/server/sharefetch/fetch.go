package sharefetch

import (
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// waitMin gives the partitions time to offer their records. waitMax limits a long poll, because a
	// client can vanish without closing its connection.
	waitMin = 10 * time.Millisecond
	waitMax = 5 * time.Minute
	// shortWait is how long a fetch still waits once its client has something else to do: acknowledge
	// the records that hold it back, or handle an error. Java's client would repeat it without a
	// pause.
	shortWait = 50 * time.Millisecond
	// retryPause is how long a fetch leaves a partition alone that it cannot use at the moment.
	retryPause = 50 * time.Millisecond
	// headStart is how long a fetch asks only the partition whose records are due.
	headStart = 2 * time.Millisecond
)

// readOnlyFailure keeps share groups from the topics whose records are processed on another cluster.
func readOnlyFailure(t *metadata.Topic) failure {
	if t.IsMirror() {
		return failure{errcode.PolicyViolation, "the topic is a mirror, which share groups cannot read until `oncemq mirror promote`"}
	}
	if err := t.CheckHandover(); err != nil {
		return failure{errcode.PolicyViolation, err.Error()}
	}
	return failure{}
}

// fetch is the part of a call that gets records.
type fetch struct {
	// fetching means that the request takes turns, until deadline.
	fetching bool
	deadline time.Time
	policy   request.Policy // under which the partitions were admitted

	// byteQuota is charged for the records. It does not mute the connection, which would keep the
	// member from acknowledging them.
	byteQuota *quota.Meter

	// groupLimit is share.fetch.max.records, or 0.
	groupLimit int
	maxRecords int
	exact      bool
	// bytesLeft is what the deliveries leave of the response's limit, and reads is their number.
	bytesLeft, reads int
	// The fetch leaves turns unused until their offeredBytes add up to minBytes.
	minBytes, offeredBytes int

	// idle has the partitions that the fetch is to ask for a turn.
	idle []*partition
	// favorite, if not nil, is the only partition that is asked before headStartEnd.
	favorite     *partition
	headStartEnd time.Time
}

func waitOf(req *kmsg.ShareFetchRequest) time.Duration {
	return min(max(time.Duration(req.MaxWaitMillis)*time.Millisecond, waitMin), waitMax)
}

// acknowledgeAndFetch executes a request that asks for records.
func (f *call) acknowledgeAndFetch(req *kmsg.ShareFetchRequest) {
	f.fetching = true
	f.maxRecords = int(req.MaxRecords)
	f.exact = req.ShareAcquireMode == recordLimit
	if f.groupLimit > 0 {
		f.maxRecords = min(f.maxRecords, f.groupLimit)
		f.exact = true
	}

	f.bytesLeft = min(f.Config.FetchBytesMax, int(req.MaxBytes), f.c.Meter.Burst(quota.FetchedBytes))
	f.minBytes = min(int(req.MinBytes), f.bytesLeft, readBytesMax)
	f.inbox.want(f.maxRecords)

	f.byteQuota = f.c.Meter.Unmuted()
	f.byteQuota.Join(quota.FetchedBytes)

	f.partitions = slices.Grow(f.partitions, len(f.session.fetched))
	for _, p := range f.session.fetched {
		f.include(p)
	}
	f.admit()

	now := f.Now()
	f.deadline = now.Add(waitOf(req))
	if expiry := f.c.Session.Expiry; !expiry.IsZero() { // later records are not for this login
		f.deadline = earlier(f.deadline, expiry)
	}

	acknowledges := slices.ContainsFunc(f.partitions, func(p *partition) bool { return p.acknowledged })
	f.session.holder.noteFetch(now, acknowledges, f.lockDuration)

	// A session with a reservation cannot ask for records before its acknowledgments are applied.
	f.order(now)
	if f.session.lastAttempts.reservation == nil {
		f.askIdle(now)
	}
	f.proposeAcks(now)

	f.wait()
	f.reviewReservation(true)
}

// order decides when each partition is asked.
//
// The first partitions to offer a turn get the request's records, and that race could always have
// the same winner. A partition that has lost it therefore gets a head start in a later request.
func (f *call) order(now time.Time) {
	s := f.session
	if len(s.fetched) == 0 {
		f.stopFetching()
		return
	}
	s.requests++

	f.idle = make([]*partition, 0, len(s.fetched))
	for i := range s.fetched {
		p := s.fetched[(s.requests+i)%len(s.fetched)]
		switch {
		case p.fetchFailure.failed():
			f.shortenWait(now)
			continue
		case readOnlyFailure(p.topic).failed():
			p.fetchFailure = readOnlyFailure(p.topic)
			continue
		case now.Before(p.slowUntil): // it is asked only if the others have no records
			p.notBefore = now.Add(min(retryPause, f.deadline.Sub(now)/2))
		case p.passedOver && f.favorite == nil:
			f.favorite = p
			f.headStartEnd = now.Add(headStart)
		}
		f.idle = append(f.idle, p)
	}
}

// askIdle asks the idle partitions that are due. It returns when the next one is, or the deadline.
func (f *call) askIdle(now time.Time) (next time.Time) {
	if len(f.idle) == 0 || !f.inbox.wantsMore() {
		return f.deadline
	}
	if debt := f.byteQuota.Delay(); debt > 0 {
		return f.awaitQuota(now, debt)
	}
	if !f.mayAsk(now) {
		return earlier(f.deadline, now.Add(reservedPoll))
	}

	// A last attempt comes alone, so it cannot wait for more data.
	only := f.session.lastAttempts.from
	if only != nil {
		f.dropMinimum()
	}

	next = f.deadline
	f.idle = slices.DeleteFunc(f.idle, func(p *partition) bool {
		due := p.notBefore
		switch {
		case only != nil && p != only:
			return false
		case p.committing.Load(): // for an earlier request
			due = now.Add(retryPause)
		case f.favorite != nil && p != f.favorite && due.Before(f.headStartEnd):
			due = f.headStartEnd
		}

		if now.Before(due) {
			next = earlier(next, due)
			return false
		}
		f.ask(now, p)
		return true
	})
	return next
}

// awaitQuota is askIdle for a member that is above its consumer_byte_rate. It follows a change of the
// quota within a tick.
func (f *call) awaitQuota(now time.Time, debt time.Duration) (next time.Time) {
	if f.session.holder.Locks() > 0 {
		f.shortenWait(now)
	}
	return earlier(f.deadline, now.Add(min(debt, request.Tick)))
}

// ask has the fetch wait for a turn at a partition. The partition's acknowledgments go along, and
// so can share a frame with the delivery.
func (f *call) ask(now time.Time, p *partition) {
	if p.used != p.leader {
		f.session.leave(p)
		p.used = p.leader
	}

	inbox := f.inbox
	p.leader.Shares().Fetch(f.takeAcks(now, p), sharequeue.Fetch{
		Session:    f.session.name,
		Holder:     &f.session.holder,
		Mode:       f.session.mode(now),
		Added:      p.added,
		Principal:  string(f.session.key.principal),
		MaxRecords: f.maxRecords,
		MaxWait:    f.deadline.Sub(now),
		Offer:      func(o sharequeue.Offer) bool { return inbox.offer(p, o) },
	})
	p.added = false
	p.passedOver = false
}

func (f *call) handleOffer(p *partition, o sharequeue.Offer, claim int) {
	if p == f.favorite {
		f.favorite = nil
	}

	switch {
	case errors.Is(o.Err, share.ErrTooManyGroups): // a retry cannot help, so the wait goes on
		p.fetchFailure = failureOf(o.Err)
	case o.Err != nil:
		f.fail(p, failureOf(o.Err))
	case o.HeldBack:
		f.shortenWait(f.Now())
	case o.Invited:
		f.acceptInvitation(p, o.Drain)
	case o.NoLastAttempt:
		f.finishRun(p)
	default:
		f.takeTurn(p, o, claim)
	}
}

// fail ends the fetch from one partition with an error that the client can act on.
func (f *call) fail(p *partition, rejection failure) {
	p.fetchFailure = rejection
	f.shortenWait(f.Now())
}

// retry asks a partition again after a pause.
func (f *call) retry(p *partition, pause time.Duration) {
	p.notBefore = f.Now().Add(pause)
	f.idle = append(f.idle, p)
}

func (f *call) shortenWait(now time.Time) { f.deadline = earlier(f.deadline, now.Add(shortWait)) }

func (f *call) stopFetching() {
	f.fetching = false
	f.inbox.wantNone()
}

// reachDeadline stops the fetch, unless it has left records for being too few. It then fetches
// those.
func (f *call) reachDeadline(now time.Time) {
	if f.minBytes > 1 && f.offeredBytes > 0 {
		f.dropMinimum()
		f.deadline = now.Add(shortWait)
		return
	}
	f.stopFetching()
}

// belowMinimum reports whether a turn is left unused, because the client waits for more data. Locks
// would run out during that wait, and other members can have the records meanwhile.
func (f *call) belowMinimum(p *partition, turn share.Ranges) (bool, error) {
	if f.minBytes <= 1 {
		return false, nil
	}

	// The batches between the ranges count too, which can only end the wait sooner.
	size, err := f.turnBytes(p, share.Range{First: turn[0].First, Next: turn[len(turn)-1].Next}, readBytesMax)
	if err != nil {
		return false, err
	}

	f.offeredBytes += size - p.offeredBytes
	p.offeredBytes = size
	if f.offeredBytes < f.minBytes && turn.Len() < int64(f.maxRecords) {
		return true, nil
	}
	f.dropMinimum()
	return false, nil
}

func (f *call) dropMinimum() {
	f.minBytes = 0
	for _, p := range f.idle {
		if p.offeredBytes > 0 {
			p.notBefore = time.Time{}
		}
	}
}

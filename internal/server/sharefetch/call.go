package sharefetch

import (
	"iter"
	"maps"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// commitWait is how long a request waits for its latest proposal. franz-go closes the connection,
	// and so ends the session, 5 s after the fetch's own wait.
	commitWait = 4 * time.Second
	// stragglerWait is how long committed records wait for the deliveries of other partitions.
	stragglerWait = time.Second
)

// call is one ShareFetch or ShareAcknowledge request.
type call struct {
	*Handler
	c       *request.Call
	session *session
	// closes means that the session ends with the request, and finished that the request has run to
	// its response.
	closes, finished bool
	lockDuration     time.Duration
	rules            ackRules
	// partitions are those that the request names or fetches.
	partitions []*partition

	inbox  *inbox
	events []event // reused
	// acksInFlight and deliveriesInFlight count the partitions whose commits the request waits for,
	// until commitDeadline.
	acksInFlight, deliveriesInFlight int
	commitDeadline                   time.Time
	// deliveriesBegun counts the calls of beginDelivery without their endDelivery.
	deliveriesBegun int64
	// firstDelivery is when the first records were committed, or zero.
	firstDelivery time.Time

	fetch
}

// partitionCall is a partition's state during one request.
type partitionCall struct {
	included bool
	topic    *metadata.Topic   // nil if it is denied or not found
	leader   request.Partition // nil if this node cannot serve the partition

	// acknowledged means that the response has an ackFailure, which may be success. acks are those
	// that the leader has not been given yet.
	acknowledged bool
	acks         []share.Ack
	ackFailure   failure

	fetchFailure failure
	// notBefore is when the fetch may ask the partition for a turn.
	notBefore time.Time
	// offeredBytes is the size of the latest turn, if the fetch has a minimum size.
	offeredBytes int
	delivery     *delivery // or nil
}

func (h *Handler) newCall(c *request.Call, s *session, epoch int32, renews bool) *call {
	// Parsing the settings takes a twentieth of a small request's time, so it happens only after a change.
	if stored := h.Node.Topics().GroupSettings(s.key.group); s.config == nil || !maps.Equal(stored, s.stored) {
		s.config = new(share.ConfigOf(h.Config.Settings, stored))
		s.stored = stored
	}

	config := s.config
	return &call{
		Handler:      h,
		c:            c,
		session:      s,
		closes:       epoch == finalEpoch,
		lockDuration: config.LockDuration,
		rules:        ackRules{renews: renews, renewalEnabled: config.Renewal},
		inbox:        newInbox(),
		fetch:        fetch{groupLimit: config.FetchRecords},
	}
}

// end releases the session and the records. It is idempotent. A request that has not finished, as
// after a panic, ends its session, because it may hold turns and records that it will not send.
func (f *call) end() {
	s := f.session
	if s == nil {
		return
	}
	f.session = nil
	defer f.sessions.release(s, f.closes || !f.finished)

	f.inbox.close()
	s.holder.AddLocks(-f.deliveriesBegun)
	for _, p := range f.partitions {
		if p.delivery != nil {
			p.delivery.frame.Release()
		}
		p.partitionCall = partitionCall{}
		s.prune(p)
	}
}

// add includes one of all the partitions that the request names. It returns nil if the session has
// no room for them.
func (f *call) add(topic [16]byte, index int32, all iter.Seq[metadata.PartitionID]) *partition {
	p := f.sessions.partition(f.session, metadata.PartitionID{Topic: topic, Partition: index}, all)
	if p != nil {
		f.include(p)
	}
	return p
}

func (f *call) include(p *partition) {
	if !p.included {
		p.included = true
		f.partitions = append(f.partitions, p)
	}
}

// addAcks adds to a partition's acknowledgments. One that is invalid rejects all of them.
func (f *call) addAcks(p *partition, first, last int64, types []int8) {
	p.acknowledged = true
	if !p.ackFailure.failed() {
		p.acks, p.ackFailure = f.rules.appendAcks(p.acks, first, last, types)
	}
}

// acknowledge executes a request that fetches nothing.
func (f *call) acknowledge() {
	f.admit()
	f.proposeAcks(f.Now())
	f.wait()
	f.reviewReservation(false)
}

// admit authorizes the topics of the request, and finds the leaders of its partitions.
func (f *call) admit() {
	find := f.c.LeasedResolver(f.c.Ctx)
	f.policy = find.Policy()

	var previous *partition
	var topic *metadata.Topic
	var notFound failure
	for _, p := range f.partitions {
		fetched := f.fetching && p.fetched
		if !fetched && !p.acknowledged {
			continue
		}

		if previous == nil || previous.id.Topic != p.id.Topic {
			topic, notFound = findTopic(&find, p.id.Topic)
		}
		previous = p

		rejection := notFound
		if topic != nil {
			p.topic = topic
			p.leader, rejection = f.findLeader(topic, p.id.Partition)
		}
		if fetched {
			p.fetchFailure = rejection
		}
		if p.acknowledged {
			p.admitAcks(rejection)
		}
	}
}

func findTopic(find *request.TopicResolver, id [16]byte) (*metadata.Topic, failure) {
	topic := find.ByID(id)

	// Clients take the rejection of a read-only topic as final, and it may just have become writable.
	if topic != nil && readOnlyFailure(topic).failed() {
		find.Confirm()
		if find.Unconfirmed {
			return nil, failure{errcode.NotLeaderOrFollower, errcode.MsgTopicUnconfirmed}
		}
		topic = find.ByID(id)
	}

	switch {
	case topic != nil:
		return topic, failure{}
	case find.Denied:
		return nil, failure{errcode.TopicAuthorizationFailed, find.DenialMessage()}
	default:
		return nil, failure{code: find.NotFoundCode(errcode.UnknownTopicID, errcode.NotLeaderOrFollower)}
	}
}

func (f *call) findLeader(topic *metadata.Topic, index int32) (request.Partition, failure) {
	leader, status, code := f.LeaderPartition(topic, index, -1)
	switch {
	case code != errcode.None:
		return nil, failure{code: code}
	case status.ReadOnly:
		return nil, failure{errcode.StorageError, "the partition is read-only, and cannot store deliveries"}
	}
	return leader, failure{}
}

// admitAcks drops the acknowledgments if the partition is rejected, or if the session cannot hold
// locks at its leader.
func (p *partition) admitAcks(rejection failure) {
	if !rejection.failed() && len(p.acks) > 0 && p.used != p.leader {
		rejection = failureOf(share.ErrNotLocked)
	}
	if rejection.failed() {
		p.acks = nil
		p.ackFailure = rejection
	}
}

// failureOf maps nil or an error of package share.
func failureOf(err error) failure {
	if err == nil {
		return failure{}
	}
	code, _ := errcode.Of(err)
	return failure{code, err.Error()}
}

// proposeAcks passes on the acknowledgments that no leader has been given yet.
func (f *call) proposeAcks(now time.Time) {
	for _, p := range f.partitions {
		if a := f.takeAcks(now, p); a != nil {
			p.leader.Shares().Acknowledge(*a)
		}
	}
}

// takeAcks returns what the caller must pass to a partition's leader, or nil.
func (f *call) takeAcks(now time.Time, p *partition) *sharequeue.Acknowledgment {
	acks := p.acks
	if len(acks) == 0 {
		return nil
	}
	p.acks = nil
	f.acksInFlight++
	f.commitDeadline = now.Add(commitWait)

	// This stands unless the leader responds in time. After any other code, clients would resend the
	// acknowledgments, and be told that they had failed although they are stored.
	p.ackFailure = failure{errcode.NotLeaderOrFollower, "the acknowledgments are not committed yet, and may still be"}

	inbox := f.inbox
	return &sharequeue.Acknowledgment{
		Session: f.session.name,
		Acks:    acks,
		Done:    func(err error) { inbox.put(event{kind: acknowledged, partition: p, err: err}) },
	}
}

// wait handles the events of the partitions until the request can respond.
func (f *call) wait() {
	timer := time.NewTimer(commitWait)
	defer timer.Stop()

	stopping := f.c.Stopping
	for waiting := true; waiting; {
		f.handleEvents()
		now := f.Now()
		next := f.advance(now)
		if !next.After(now) {
			break
		}

		timer.Reset(next.Sub(now))
		select {
		case <-f.inbox.wake:
		case <-timer.C:
		case <-stopping: // the partitions still commit
			stopping = nil
			f.stopFetching()
		case <-f.c.Aborted:
			waiting = false
		case <-f.session.ended:
			waiting = false
		}
	}

	// The partitions count on the events that the inbox has accepted.
	f.stopFetching()
	for _, e := range f.inbox.close() {
		f.handle(e)
	}
	f.abandonDeliveries()
}

// advance does what is due, and returns when to call it again at the latest. If that is not after
// now, the wait is over.
func (f *call) advance(now time.Time) time.Time {
	if f.fetching && !now.Before(f.deadline) {
		f.reachDeadline(now)
	}

	switch {
	case f.fetching:
		return f.askIdle(now)
	case f.acksInFlight == 0 && f.deliveriesInFlight == 0:
		return now
	case f.acksInFlight == 0 && !f.firstDelivery.IsZero():
		return earlier(f.commitDeadline, f.firstDelivery.Add(stragglerWait))
	default:
		return f.commitDeadline
	}
}

// handleEvents returns when the inbox is empty.
func (f *call) handleEvents() {
	for f.events = f.inbox.take(f.events); len(f.events) > 0; f.events = f.inbox.take(f.events) {
		for _, e := range f.events {
			f.handle(e)
		}
	}
}

func (f *call) handle(e event) {
	p := e.partition
	switch e.kind {
	case acknowledged:
		f.acksInFlight--
		p.ackFailure = failureOf(e.err)
	case offered:
		f.handleOffer(p, e.offer, e.claim)
	case declined:
		p.passedOver = true
		f.idle = append(f.idle, p)
	case delivered:
		f.handleDelivery(p, e.acquired, e.err)
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

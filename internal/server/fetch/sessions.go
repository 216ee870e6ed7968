package fetch

import (
	"math"
	"math/rand/v2" //nolint:depguard // a session ID only has to be unique
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchSession is an incremental fetch session (KIP-227). The broker remembers the client's
// partitions, requests name only the changed ones, and responses contain only those with an update.
//
// Idle partitions cost nothing per request: they are watched and stay out of the queue until they
// change or the client updates them.
type fetchSession = session.Session[*sessionPartitions]

// sessionPartitions holds the partitions of a session. It belongs to the request that has acquired
// the session.
type sessionPartitions struct {
	// owner is immutable. To any other client the session does not exist.
	owner         acl.Client
	policy        request.Policy // under which the idle partitions were admitted
	readCommitted bool           // they are idle for a read_committed consumer
	topics        map[fetchedName]*fetchedTopic
	partitions    map[sessionKey]*fetchedPartition
	nameBytes     int
	// queue holds the partitions that may have an update, in planning order. A partition that
	// returned records moves to the end, so that size limits starve none.
	queue   []*fetchedPartition
	changes *changeSet
}

// sessionKey identifies a partition in a session.
type sessionKey struct {
	topic *fetchedTopic
	index int32
}

// sessionState is the part of a partition's state that outlives a request.
type sessionState struct {
	sentHighWatermark, sentLastStable, sentLogStart int64 // last values sent; -1 if none or after an error
	queued, forgotten                               bool
	// receives the partition when it changes; nil if not watched
	changes *changeSet
	watched request.Partition // guarded by changes.mu
}

// Measured memory of a session's partition, including its watch, and of a topic.
const (
	sessionPartitionBytes = 320
	sessionTopicBytes     = 160
)

// sessionsBytesMax limits the memory of all sessions. It suffices for 400,000 partitions.
const sessionsBytesMax = 128 << 20

func newSessionPartitions(owner acl.Client) *sessionPartitions {
	return &sessionPartitions{
		owner:      owner,
		topics:     make(map[fetchedName]*fetchedTopic),
		partitions: make(map[sessionKey]*fetchedPartition),
		changes:    newChangeSet(),
	}
}

func (s *sessionPartitions) size() session.Size {
	return session.Size{
		Partitions: len(s.partitions),
		Bytes:      int64(len(s.partitions)*sessionPartitionBytes + len(s.topics)*sessionTopicBytes + s.nameBytes),
	}
}

// sessionSizeOf returns an upper bound on the session size for the partitions of req.
func sessionSizeOf(req *kmsg.FetchRequest) session.Size {
	var size session.Size
	for i := range req.Topics {
		size.Partitions += len(req.Topics[i].Partitions)
		size.Bytes += int64(sessionTopicBytes + len(req.Topics[i].Topic))
	}
	size.Bytes += int64(size.Partitions) * sessionPartitionBytes
	return size
}

// update applies the added, changed and forgotten partitions of req.
func (s *sessionPartitions) update(req *kmsg.FetchRequest) {
	for i := range req.Topics {
		requested := &req.Topics[i]
		if len(requested.Partitions) == 0 {
			continue
		}

		name := fetchedName{name: requested.Topic, id: requested.TopicID}
		topic := s.topics[name]
		if topic == nil {
			topic = &fetchedTopic{fetchedName: name}
			s.topics[name] = topic
			s.nameBytes += len(name.name)
		}

		for j := range requested.Partitions {
			key := sessionKey{topic: topic, index: requested.Partitions[j].Partition}
			p := s.partitions[key]
			if p == nil {
				p = &fetchedPartition{
					topic: topic,
					index: key.index,
					sessionState: sessionState{
						sentHighWatermark: -1,
						sentLastStable:    -1,
						sentLogStart:      -1,
						changes:           s.changes,
					},
				}
				s.partitions[key] = p
				topic.partitions++
			}
			p.update(&requested.Partitions[j])
			s.enqueue(p)
		}
	}

	for i := range req.ForgottenTopics {
		forgotten := &req.ForgottenTopics[i]
		if topic := s.topics[fetchedName{name: forgotten.Topic, id: forgotten.TopicID}]; topic != nil {
			for _, index := range forgotten.Partitions {
				s.forget(sessionKey{topic: topic, index: index})
			}
		}
	}
}

func (s *sessionPartitions) enqueue(p *fetchedPartition) {
	if !p.queued && !p.forgotten {
		p.queued = true
		s.queue = append(s.queue, p)
	}
}

func (s *sessionPartitions) forget(key sessionKey) {
	p := s.partitions[key]
	if p == nil {
		return
	}

	p.forgotten = true
	p.unwatch()
	delete(s.partitions, key)

	key.topic.partitions--
	if key.topic.partitions == 0 {
		delete(s.topics, key.topic.fetchedName)
		s.nameBytes -= len(key.topic.name)
	}
}

// hasUpdate reports whether an incremental response must include the partition.
func (p *fetchedPartition) hasUpdate() bool {
	return p.code != errcode.None || p.size > 0 || p.diverging != nil || p.preferred != 0 ||
		int64(p.highWatermark) != p.sentHighWatermark || int64(p.lastStable) != p.sentLastStable ||
		int64(p.logStart) != p.sentLogStart
}

// idle reports whether the partition can have no update until it changes. A follower can leave
// the ISR without a change.
func (p *fetchedPartition) idle() bool {
	return p.loaded && p.code == errcode.None && p.diverging == nil && p.preferred == 0 && !p.following &&
		p.from >= p.end()
}

// requeue prepares the queue for the next request after a response.
func (s *sessionPartitions) requeue(partitions []*fetchedPartition) {
	queue := partitions[:0]
	var served []*fetchedPartition
	for _, p := range partitions {
		switch {
		case p.size > 0:
			served = append(served, p)
		case p.idle():
			p.queued = false
		default:
			queue = append(queue, p)
		}

		// Drop references to replicas and metadata: the client may never come back.
		p.fetchPlan = fetchPlan{}
		p.topic.found = nil
		p.topic.view = nil
	}

	// The partitions that returned records go last, so that size limits starve none.
	s.queue = append(queue, served...)
}

// fetchSessions is the session cache with its lock.
type fetchSessions struct {
	mu    sync.Mutex
	cache *session.Cache[*sessionPartitions]
}

func (s *fetchSessions) init(sessions int, plan memlimit.Plan) {
	limits := session.Limits{Sessions: sessions, Bytes: plan.Requests(sessionsBytesMax)}
	s.cache = session.New[*sessionPartitions](limits, func() int32 { return 1 + rand.Int32N(math.MaxInt32) })
}

// withCache calls f under the lock, then frees the sessions that f returns as ended.
func (s *fetchSessions) withCache(f func(*session.Cache[*sessionPartitions]) (ended []*sessionPartitions)) {
	defer invariant.NoPanic("changing the fetch sessions")

	change := func() []*sessionPartitions {
		s.mu.Lock()
		defer s.mu.Unlock()
		return f(s.cache)
	}
	for _, e := range change() {
		for _, p := range e.partitions {
			p.unwatch()
		}
	}
}

// begin determines the request's partitions and acquires its session, if any.
func (f *fetchCall) begin(req *kmsg.FetchRequest) errcode.Code {
	f.fromBroker = req.ReplicaID >= 0 || req.ReplicaState.ID >= 0
	f.readCommitted = req.IsolationLevel != readUncommitted
	now := f.handler.Now()
	byID := f.version >= request.TopicIDVersionMin
	guard := f.handler.Guard(f.ctx, f.access)
	id := req.SessionID

	// A client that can read nothing must not evict the sessions of others.
	open := req.SessionEpoch == 0 && !f.fromBroker && guard.AllowsAnyTopic(acl.Read)

	var err error
	f.handler.sessions.withCache(func(c *session.Cache[*sessionPartitions]) (ended []*sessionPartitions) {
		if s, ok := c.State(id); ok && s.owner != guard.Client() {
			id = 0 // no session has this ID
		}

		// The epochs 0 and -1 both end the client's session, and 0 asks for a new one. Any other
		// epoch continues the session.
		f.full = req.SessionEpoch == 0 || req.SessionEpoch == -1
		if !f.full {
			f.session, err = c.Acquire(id, req.SessionEpoch, byID)
			return nil
		}

		ended = c.End(id)
		if open {
			var evicted []*sessionPartitions
			f.session, evicted = c.Open(now, byID, sessionSizeOf(req), newSessionPartitions(guard.Client()))
			ended = append(ended, evicted...)
		}
		return ended
	})

	switch {
	case err != nil:
		code, _ := errcode.Of(err)
		return code
	case f.session == nil:
		f.resolve(req)
		return errcode.None
	}
	return f.continueSession(req)
}

// continueSession is the rest of begin for a request with a session.
func (f *fetchCall) continueSession(req *kmsg.FetchRequest) (code errcode.Code) {
	s := f.session.State
	s.update(req)

	f.handler.sessions.withCache(func(c *session.Cache[*sessionPartitions]) []*sessionPartitions {
		ok, ended := c.Resize(f.handler.Now(), f.session, s.size())
		switch {
		case !ok:
			code = errcode.FetchSessionIDNotFound
		case len(s.partitions) > 0 || f.full:
			return ended
		}

		// The session is too large or empty. Like Kafka, continue without one.
		ended = append(ended, c.End(f.session.ID())...)
		ended = append(ended, c.Release(f.handler.Now(), f.session)...)
		f.session = nil
		return ended
	})
	if f.session == nil {
		return code
	}

	// Idle partitions return to the queue if they have changed since the last request. All do if
	// they became idle under other ACLs or another isolation level.
	f.changes = s.changes
	for _, p := range s.changes.take() {
		s.enqueue(p)
	}
	find := f.resolver()
	f.policy = find.Policy()
	if f.policy != s.policy || f.readCommitted != s.readCommitted {
		s.readCommitted = f.readCommitted
		s.enqueueAll(f.policy)
	}

	f.partitions = slices.DeleteFunc(s.queue, func(p *fetchedPartition) bool { return p.forgotten })
	for _, p := range f.partitions {
		f.admit(&find, p)
	}
	return errcode.None
}

// end releases the session. If no response was built, it also ends the session, because the client
// cannot know its state.
func (f *fetchCall) end() {
	if f.session == nil {
		return
	}
	if f.responded {
		f.session.State.requeue(f.partitions)
	}

	f.handler.sessions.withCache(func(c *session.Cache[*sessionPartitions]) (ended []*sessionPartitions) {
		if !f.responded {
			ended = c.End(f.session.ID())
		}
		return append(ended, c.Release(f.handler.Now(), f.session)...)
	})
}

// sessionID returns the session ID for the response, or 0 without a session.
func (f *fetchCall) sessionID() int32 {
	if f.session == nil {
		return 0
	}
	return f.session.ID()
}

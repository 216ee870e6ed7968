package fetch

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchSession is the session of a client that fetches (KIP-227): the broker remembers which partitions the client wants, and
// a request names only those that it wants otherwise than before. A response has only those of which there is news.
//
// What costs something is only what changes: a partition that had nothing to tell is watched, and not looked at again before
// it has changed or the client wants something else of it. Until then it is not in the queue.
type fetchSession = session.Session[*sessionPartitions]

// sessionPartitions are the partitions of a session. They belong to the request that uses it.
type sessionPartitions struct {
	topics     map[fetchedName]*fetchedTopic
	partitions map[sessionKey]*fetchedPartition
	nameBytes  int
	// queue has the partitions that may have something to tell, in the order in which they are planned. One that had records
	// goes to its end, so that limits starve none.
	queue   []*fetchedPartition
	changes *changeSet
}

// sessionKey finds a partition in a session.
type sessionKey struct {
	topic *fetchedTopic
	index int32
}

// ofSession is what a session remembers of a partition.
type sessionState struct {
	sentHighWatermark, sentLogStart int64 // as the client was told last; -1: it was not, or an error
	queued, forgotten               bool
	changes                         *changeSet        // where it is found when it has changed; nil: it is not watched
	watched                         request.Partition // of the lock of changes
}

// What a partition and a topic of a session take, measured with the watch over the partition.
const (
	sessionPartitionBytes = 320
	sessionTopicBytes     = 160
)

// sessionsBytesMax bounds what all sessions have together. It is enough for 400,000 partitions.
const sessionsBytesMax = 128 << 20

func newSessionPartitions() *sessionPartitions {
	return &sessionPartitions{topics: make(map[fetchedName]*fetchedTopic), partitions: make(map[sessionKey]*fetchedPartition), changes: newChangeSet()}
}

func (s *sessionPartitions) size() session.Size {
	return session.Size{Partitions: len(s.partitions), Bytes: int64(len(s.partitions)*sessionPartitionBytes + len(s.topics)*sessionTopicBytes + s.nameBytes)}
}

// sessionSizeOf is at most what the partitions of a request take in a session.
func sessionSizeOf(req *kmsg.FetchRequest) session.Size {
	var size session.Size
	for i := range req.Topics {
		size.Partitions += len(req.Topics[i].Partitions)
		size.Bytes += int64(sessionTopicBytes + len(req.Topics[i].Topic))
	}
	size.Bytes += int64(size.Partitions) * sessionPartitionBytes
	return size
}

// update takes over what a client wants otherwise than before.
func (s *sessionPartitions) update(req *kmsg.FetchRequest) {
	for i := range req.Topics {
		requested := &req.Topics[i]
		if len(requested.Partitions) == 0 {
			continue
		}
		name := fetchedName{requested.Topic, requested.TopicID}
		topic := s.topics[name]
		if topic == nil {
			topic = &fetchedTopic{fetchedName: name}
			s.topics[name] = topic
			s.nameBytes += len(name.name)
		}
		for j := range requested.Partitions {
			key := sessionKey{topic, requested.Partitions[j].Partition}
			p := s.partitions[key]
			if p == nil {
				p = &fetchedPartition{topic: topic, index: key.index, sessionState: sessionState{sentHighWatermark: -1, sentLogStart: -1, changes: s.changes}}
				s.partitions[key] = p
				topic.partitions++
			}
			p.update(&requested.Partitions[j])
			s.enqueue(p)
		}
	}
	for i := range req.ForgottenTopics {
		forgotten := &req.ForgottenTopics[i]
		if topic := s.topics[fetchedName{forgotten.Topic, forgotten.TopicID}]; topic != nil {
			for _, index := range forgotten.Partitions {
				s.forget(sessionKey{topic, index})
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
	if key.topic.partitions--; key.topic.partitions == 0 {
		delete(s.topics, key.topic.fetchedName)
		s.nameBytes -= len(key.topic.name)
	}
}

// news tells whether the client of a session is to be told of the partition.
func (p *fetchedPartition) hasUpdate() bool {
	return p.code != errcode.None || p.size > 0 || p.diverging != nil ||
		int64(p.highWatermark) != p.sentHighWatermark || int64(p.logStart) != p.sentLogStart
}

// silent tells whether the partition has nothing more to tell until it changes.
func (p *fetchedPartition) idle() bool {
	return p.loaded && p.code == errcode.None && p.diverging == nil && p.from >= p.highWatermark
}

// requeue puts the partitions of a request that is answered back into the queue, for the next one.
func (s *sessionPartitions) requeue(partitions []*fetchedPartition) {
	queue, served := partitions[:0], []*fetchedPartition(nil)
	for _, p := range partitions {
		switch {
		case p.size > 0:
			served = append(served, p)
		case p.idle():
			p.queued = false
		default:
			queue = append(queue, p)
		}
		// Nothing is kept that may be gone before the client comes again, if it ever does.
		p.fetchPlan, p.topic.found, p.topic.view = fetchPlan{}, nil, nil
	}
	s.queue = append(queue, served...)
}

// fetchSessions are the sessions of all clients.
type fetchSessions struct {
	mu    sync.Mutex
	cache *session.Cache[*sessionPartitions]
}

func (s *fetchSessions) init(sessions int) {
	bounds := session.Limits{Sessions: sessions, Bytes: sessionsBytesMax}
	s.cache = session.New[*sessionPartitions](bounds, func() int32 { return 1 + rand.Int32N(math.MaxInt32) })
}

// alone calls f while nobody else uses the cache, and frees the sessions that have ended by it.
func (s *fetchSessions) withCache(f func(*session.Cache[*sessionPartitions]) (ended []*sessionPartitions)) {
	s.mu.Lock()
	ended := f(s.cache)
	s.mu.Unlock()
	for _, e := range ended {
		for _, p := range e.partitions {
			p.unwatch()
		}
	}
}

// begin finds out which partitions a request is about, and takes its session into use, if it has one.
func (f *fetchCall) begin(req *kmsg.FetchRequest) errcode.Code {
	f.follower = req.ReplicaID >= 0 || req.ReplicaState.ID >= 0
	var err error
	now, byID := f.handler.Now(), f.version >= request.TopicIDVersionMin
	f.handler.sessions.withCache(func(c *session.Cache[*sessionPartitions]) (ended []*sessionPartitions) {
		if f.full = req.SessionEpoch == 0 || req.SessionEpoch == -1; !f.full {
			f.session, err = c.Acquire(req.SessionID, req.SessionEpoch, byID)
			return nil
		}
		ended = c.End(req.SessionID)
		if req.SessionEpoch == 0 && !f.follower {
			var evicted []*sessionPartitions
			f.session, evicted = c.Open(now, byID, sessionSizeOf(req), newSessionPartitions())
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

// goOn begins a request with a session.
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
		// There is no room for it, or nothing left in it: then Kafka, too, goes on without a session.
		ended = append(ended, c.End(f.session.ID())...)
		ended = append(ended, c.Release(f.handler.Now(), f.session)...)
		f.session = nil
		return ended
	})
	if f.session == nil {
		return code
	}
	f.changes = s.changes
	for _, p := range s.changes.take() {
		s.enqueue(p)
	}
	find := f.handler.Resolver(f.ctx)
	f.partitions = slices.DeleteFunc(s.queue, func(p *fetchedPartition) bool { return p.forgotten })
	for _, p := range f.partitions {
		f.admit(&find, p)
	}
	return errcode.None
}

// end ends the use of the session. One whose client got no answer has ended: the client cannot know how to go on.
func (f *fetchCall) end(failed error) {
	if f.session == nil {
		return
	}
	f.session.State.requeue(f.partitions)
	f.handler.sessions.withCache(func(c *session.Cache[*sessionPartitions]) (ended []*sessionPartitions) {
		if failed != nil {
			ended = c.End(f.session.ID())
		}
		return append(ended, c.Release(f.handler.Now(), f.session)...)
	})
}

// sessionID is what the client is to go on with; 0: without a session.
func (f *fetchCall) sessionID() int32 {
	if f.session == nil {
		return 0
	}
	return f.session.ID()
}

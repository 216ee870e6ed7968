package sharefetch

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The epochs that open and close a session.
const (
	initialEpoch = 0
	finalEpoch   = -1
)

const (
	// sessionsBytesMax limits the memory of all sessions, of which one may have half.
	sessionsBytesMax = 256 << 20
	// partitionBytes is about the memory for one partition of a session: here, at the partition's
	// leader, and in a response.
	partitionBytes = 768
)

var (
	sessionNotFound = failure{errcode.ShareSessionNotFound, "the member has no share session on this node"}
	wrongEpoch      = failure{errcode.InvalidShareSessionEpoch, "the share session expects another epoch"}
	sessionBusy     = failure{errcode.InvalidShareSessionEpoch, "the share session has a request in flight"}
	tooManySessions = failure{
		errcode.ShareSessionLimitReached, "the node has reached group.share.max.share.sessions",
	}
	tooManyPartitions = failure{
		errcode.ShareSessionLimitReached, "the node has no memory for more partitions in share sessions",
	}
)

// sessionKey includes the principal, so that no client can use or end another principal's session.
type sessionKey struct {
	principal     security.Principal
	group, member string
}

// session is a member's share session on this node.
type session struct {
	key sessionKey
	// name is what partitions know the session by.
	name       sharequeue.Session
	connection *request.Session // that has opened it
	ended      chan struct{}

	// These fields are guarded by sessions.mu.
	epoch int32 // of the next request
	busy  bool  // a request is in flight

	// These fields belong to the request in flight.
	partitions map[metadata.PartitionID]*partition
	fetched    []*partition
	// requests counts the fetches, each of which starts with another partition.
	requests int
	// room is the number of partitions that the session has memory for. A map never shrinks.
	room int
}

// partition is a partition that a session fetches or acknowledges, or at which it may hold locks.
type partition struct {
	id metadata.PartitionID
	// fetched means that it is in session.fetched.
	fetched bool
	// added is set until the leader has been told that the session has added the partition.
	added bool
	// unreported means that the next response lists the partition, because it is new or has failed.
	unreported bool
	// passedOver means that it has offered records when the request had enough.
	passedOver bool
	// used is the replica at which the session may hold locks, or nil.
	used request.Partition
	// readAhead is the least that the next read asks for, in bytes.
	readAhead int
	// committing is set while an acquisition is in flight, which can outlast its request.
	committing atomic.Bool
	// slowUntil is when a partition that has committed slowly is treated like the others again.
	slowUntil time.Time

	partitionCall
}

func (s *session) startFetching(p *partition) {
	if !p.fetched {
		p.fetched = true
		p.added = true
		p.unreported = true
		s.fetched = append(s.fetched, p)
	}
}

// dropForgotten removes the partitions that are no longer fetched. Their locks stay.
func (s *session) dropForgotten() {
	s.fetched = slices.DeleteFunc(s.fetched, func(p *partition) bool { return !p.fetched })
}

// prune removes a partition that the session neither fetches nor can hold locks at.
func (s *session) prune(p *partition) {
	if !p.fetched && (p.used == nil || !p.used.Status().Ready) {
		s.leave(p)
		delete(s.partitions, p.id)
	}
}

// leave returns the session's records to the replica that it has used.
func (s *session) leave(p *partition) {
	if p.used != nil {
		p.used.Shares().EndSession(s.name)
		p.used = nil
	}
}

func (s *session) hasEnded() bool {
	select {
	case <-s.ended:
		return true
	default:
		return false
	}
}

// sessions holds the open share sessions of a node. It is safe for concurrent use.
type sessions struct {
	countMax int
	// roomMax limits room, the sum of all session.room.
	roomMax int64
	room    atomic.Int64

	mu           sync.Mutex
	byKey        map[sessionKey]*session
	byConnection map[*request.Session][]*session
	lastID       uint64
}

func (t *sessions) init(countMax int, bytesMax int64) {
	t.countMax = countMax
	t.roomMax = bytesMax / partitionBytes
	t.byKey = make(map[sessionKey]*session)
	t.byConnection = make(map[*request.Session][]*session)
}

func (t *sessions) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byKey)
}

// open replaces a member's session, if it has one. The caller must release the new one.
func (t *sessions) open(key sessionKey, connection *request.Session) (*session, failure) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if old := t.byKey[key]; old != nil {
		t.end(old)
	}
	if len(t.byKey) >= t.countMax {
		return nil, tooManySessions
	}

	t.lastID++
	s := &session{
		key:        key,
		name:       sharequeue.Session{Group: key.group, ID: t.lastID},
		connection: connection,
		ended:      make(chan struct{}),
		epoch:      nextEpoch(initialEpoch),
		busy:       true,
		partitions: make(map[metadata.PartitionID]*partition),
	}
	t.byKey[key] = s
	t.byConnection[connection] = append(t.byConnection[connection], s)
	return s, failure{}
}

// resume returns the session for a request with the given epoch. The caller must release it.
func (t *sessions) resume(key sessionKey, epoch int32) (*session, failure) {
	t.mu.Lock()
	defer t.mu.Unlock()

	s := t.byKey[key]
	switch {
	case s == nil:
		return nil, sessionNotFound
	case epoch != s.epoch && epoch != finalEpoch:
		return nil, wrongEpoch
	case s.busy:
		return nil, sessionBusy
	}

	s.busy = true
	s.epoch = nextEpoch(s.epoch)
	return s, failure{}
}

func nextEpoch(epoch int32) int32 { return epoch%math.MaxInt32 + 1 }

// release ends a session's request, and with last also the session.
func (t *sessions) release(s *session, last bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	s.busy = false
	switch {
	case s.hasEnded():
		t.dispose(s)
	case last:
		t.end(s)
	}
}

func (t *sessions) disconnect(connection *request.Session) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, s := range slices.Clone(t.byConnection[connection]) {
		t.end(s)
	}
}

// end removes an open session. If it has a request in flight, that stops waiting, and its release
// disposes of the session.
func (t *sessions) end(s *session) {
	delete(t.byKey, s.key)
	others := slices.DeleteFunc(t.byConnection[s.connection], func(other *session) bool { return other == s })
	t.byConnection[s.connection] = others
	if len(others) == 0 {
		delete(t.byConnection, s.connection)
	}

	close(s.ended)
	if !s.busy {
		t.dispose(s)
	}
}

// dispose ends the locks of a session that has ended, and frees its memory.
func (t *sessions) dispose(s *session) {
	for _, p := range s.partitions {
		s.leave(p)
	}
	t.room.Add(-int64(s.room))
}

// partition returns a session's partition, which it adds if necessary. It returns nil if there is
// no memory for that. Only the session's request in flight may call it.
func (t *sessions) partition(s *session, id metadata.PartitionID) *partition {
	if p := s.partitions[id]; p != nil {
		return p
	}

	if len(s.partitions) == s.room {
		s.room++
		if t.room.Add(1) > t.roomMax || int64(s.room) > t.roomMax/2 {
			return nil
		}
	}

	p := &partition{id: id}
	s.partitions[id] = p
	return p
}

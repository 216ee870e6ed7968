package sharefetch

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/kafka/share"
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

var (
	sessionNotFound = failure{errcode.ShareSessionNotFound, "the member has no share session on this node"}
	wrongEpoch      = failure{errcode.InvalidShareSessionEpoch, "the share session expects another epoch"}
	sessionBusy     = failure{errcode.InvalidShareSessionEpoch, "the share session has a request in flight"}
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
	holder     holder

	// These fields are guarded by sessions.mu.
	epoch int32 // of the next request
	busy  bool  // a request is in flight
	// charged is the session's part of sessions.rooms. It equals room until the session is evicted.
	charged int64

	// These fields belong to the request in flight.
	partitions   map[metadata.PartitionID]*partition
	fetched      []*partition
	lastAttempts lastAttempts
	// config is the group's, as of its stored settings.
	config *share.Config
	stored metadata.Settings
	// requests counts the fetches, each of which starts with another partition.
	requests int
	// room is the number of partitions that the session has memory for. A map never shrinks.
	room int
	// unchecked means that it has added partitions that may not exist; see dropAbsent.
	unchecked bool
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
		s.unchecked = true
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
	members *sharemembers.Table
	// countMax and roomMax limit the totals of counts and rooms.
	countMax, roomMax int64
	// report logs that a limit is reached. It is called without mu.
	report func(sharedlimit.Event)

	mu           sync.Mutex
	byKey        map[sessionKey]*session
	byConnection map[*request.Session][]*session
	lastID       uint64
	// counts has each principal's open sessions, and rooms the partitions that they have memory for.
	counts, rooms sharedlimit.Ledger[security.Principal]
}

func (t *sessions) init(countMax int, bytesMax int64, report func(sharedlimit.Event)) {
	t.countMax = int64(countMax)
	t.report = report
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
	var reached sharedlimit.Event
	t.mu.Lock()
	defer t.unlockAndReport(&reached)

	if old := t.byKey[key]; old != nil {
		t.end(old)
	}
	if !t.makePlace(key.principal, &reached) {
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
	s.holder = holder{Member: t.members.Open(string(key.principal), key.group, key.member), muting: connection.Muting}
	t.byKey[key] = s
	t.counts.Add(key.principal, 1)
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
	s.shrink()

	t.mu.Lock()
	defer t.mu.Unlock()

	s.busy = false
	t.charge(s, min(s.charged, int64(s.room)))
	switch {
	case s.hasEnded():
		t.dispose(s)
	case last:
		t.end(s)
	}
}

func (t *sessions) disconnect(connection *request.Session, evicted bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, s := range slices.Clone(t.byConnection[connection]) {
		s.holder.evicted.Store(evicted)
		t.end(s)
	}
}

// end removes an open session. If it has a request in flight, that stops waiting, and its release
// disposes of the session.
func (t *sessions) end(s *session) {
	delete(t.byKey, s.key)
	t.counts.Add(s.key.principal, -1)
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
	s.holder.noteEnd()
	for _, p := range s.partitions {
		s.leave(p)
	}
	s.lastAttempts.release()
	s.holder.Close()
	t.charge(s, 0)
}

// Package classic implements the classic consumer group protocol as a pure state machine. Its
// inputs are requests, time and log records; its outputs are responses and new log records. It has
// no clock, goroutine, file or randomness of its own. Package store has the offsets, the timers and
// the queue of records.
//
//	Replay, FinishReplay  load groups from a partition of __consumer_offsets, restart sessions
//	Join, Sync, ...       handle a request; respond at once or when the rebalance phase ends
//	Export, Import        hand a group to the consumer protocol, and take it back
//
// A group is Empty, PreparingRebalance (the join phase), CompletingRebalance (the sync phase) or
// Stable. The rules are Apache Kafka's unless a comment says otherwise.
//
// Invariants:
//
//  1. A generation is in the log before any member learns of it: the group's record is written when
//     the join phase completes, and again with the assignments. So two coordinators never give the
//     same generation to different members.
//  2. The log alone defines a group, and the last record of each key wins. During a rebalance the
//     log keeps the group's previous record, and LiveRecords repeats it unchanged.
//  3. At most one member has a given group.instance.id; its predecessor gets ErrFencedInstance.
//  4. All members of a group share its protocol type and at least one protocol.
//  5. Every request gets exactly one response: Join by the end of the join phase, Sync by the end
//     of the sync phase, all others during the call. Each phase lasts at most the members' longest
//     rebalance timeout.
//  6. Memory is limited: pendingMax for unused member IDs, spareBytesMax for all groups together,
//     and the limits of package store and Settings for the rest.
//  7. A group's record fits in one batch of the log (size.go).
package classic

import (
	"errors"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Request errors beyond those of package store, each with the Kafka error code to which the server
// maps it.
var (
	ErrInvalidSessionTimeout = errors.New("session timeout out of range") // 26
	ErrRebalanceInProgress   = errors.New("rebalance in progress")        // 27
	ErrInconsistentProtocol  = errors.New("inconsistent group protocol")  // 23
	ErrMemberIDRequired      = errors.New("member id required")           // 79
)

const (
	// pendingMax limits member IDs that were issued but not yet used to join. The oldest is evicted
	// first; a client that uses it later is issued a new one.
	pendingMax = 10_000

	// newMemberTimeout is how long a new member may wait in Join. It cannot heartbeat, because it
	// does not know its ID yet.
	newMemberTimeout store.Millis = 5 * 60_000
)

// Settings are the broker's consumer group settings. Names and defaults are Kafka's.
type Settings struct {
	// group.min.session.timeout.ms, group.max.session.timeout.ms
	SessionTimeoutMin, SessionTimeoutMax store.Millis
	InitialRebalanceDelay                store.Millis // group.initial.rebalance.delay.ms
	MaxSize                              int          // group.max.size
}

// Groups holds the classic groups of one partition of __consumer_offsets. The rules of store.Store
// for concurrency and responses apply.
type Groups struct {
	*store.Store
	settings Settings
	newID    func() string

	groups     map[string]*group // those with a record, members or pending members
	pending    memberSet         // IDs issued with ErrMemberIDRequired and not yet used
	spareBytes int64             // see spareBytesMax
}

// group is one classic group. It implements store.Members.
type group struct {
	owner        *Groups
	name         string
	state        string
	since        store.Instant // when it entered this state
	generation   int32
	protocolType string // empty until the first member joins
	protocol     string // selected for the current generation, or ""

	members   memberSet
	leader    *member // nil if there are no members
	instances map[string]*member
	supported map[string]int // number of members that support each protocol
	pending   int            // number of this group's IDs in Groups.pending
	joining   int            // number of members waiting in Join
	size      int            // of all members, in bytes

	// phase times out the join phase or, in CompletingRebalance and Stable, the wait for members to
	// sync.
	phase store.Timer
	// initialEnd is the deadline of the initial rebalance delay of a previously Empty group, else
	// 0. memberAdded is set if a member has joined since phase was armed.
	initialEnd  store.Time
	memberAdded bool

	record []byte // the group's value in the log, or nil
	// imported means that the assignments are not a leader's, so a rebalance must follow. The record
	// says so by naming no leader.
	imported bool
}

// New returns the classic groups of an empty store. newID generates the random part of a member ID.
func New(s *store.Store, settings Settings, newID func() string) *Groups {
	return &Groups{Store: s, settings: settings, newID: newID, groups: map[string]*group{}}
}

// FinishReplay ends the replay and restarts every member's session timeout.
func (g *Groups) FinishReplay(now store.Time) {
	g.Store.FinishReplay(now)
	for _, name := range slices.Sorted(maps.Keys(g.groups)) {
		gr := g.groups[name]
		for m := range gr.members.all() {
			g.renewSession(now, m)
		}
		if gr.state == CompletingRebalance {
			g.SetTimer(&gr.phase, now+store.Time(gr.rebalanceTimeout()))
		}
		if gr.imported {
			g.rebalanceImported(now, gr)
		}
	}
}

// group returns the named group, creating it if needed.
func (g *Groups) group(name string) *group {
	gr := g.groups[name]
	if gr == nil {
		gr = &group{owner: g, name: name, state: store.Empty, since: store.UnknownInstant(), instances: map[string]*member{}, supported: map[string]int{}}
		gr.phase.Expired = func(now store.Time) { g.phaseExpired(now, gr) }
		g.groups[name] = gr
		g.Attach(name, gr)
	}
	return gr
}

// dropUnused removes a group that has no record, members or pending members.
func (g *Groups) dropUnused(gr *group) {
	if gr.state == store.Empty && gr.pending == 0 && gr.record == nil && g.groups[gr.name] == gr {
		delete(g.groups, gr.name)
		g.Detach(gr.name)
	}
}

// enter moves a group to a new state.
func (g *Groups) enter(now store.Time, gr *group, state string) {
	gr.state, gr.since = state, g.Instant(now)
}

// Package classic implements the classic consumer group protocol as a pure state machine. Its
// inputs are requests, time and log records; its outputs are responses and new log records. It has
// no clock, goroutine, file or randomness of its own.
//
//	Replay, FinishReplay  load groups from a partition of __consumer_offsets, restart sessions
//	Join, Sync, ...       handle a request; respond at once or when the rebalance phase ends
//	Deadline, Advance     expire sessions and rebalance timeouts
//	Expire                remove offsets and empty groups that are past their retention
//	TakeRecords           records that must be committed before earlier responses are sent
//	TakeEvents            rebalances and timeouts, for the operator log
//	LiveRecords           the current state as records, in chunks, for rewriting the log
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
//  6. Memory is limited: pendingMax for unused member IDs, nameMax for a name, stateBytesMax and
//     spareBytesMax for all groups together, and Settings for the rest.
//  7. A group's record fits in one batch of the log (size.go).
package classic

import (
	"errors"
	"slices"
)

// Time is a positive reading of a monotonic clock in milliseconds. It drives timeouts and is never
// stored; see Timestamp.
type Time int64

// Millis is a duration in milliseconds.
type Millis int64

// Request errors, each with the Kafka error code to which the server maps it.
var (
	ErrInvalidGroupID        = errors.New("invalid group id")                           // 24
	ErrUnknownMember         = errors.New("unknown member id")                          // 25
	ErrInvalidSessionTimeout = errors.New("session timeout out of range")               // 26
	ErrRebalanceInProgress   = errors.New("rebalance in progress")                      // 27
	ErrIllegalGeneration     = errors.New("illegal generation")                         // 22
	ErrInconsistentProtocol  = errors.New("inconsistent group protocol")                // 23
	ErrMetadataTooLarge      = errors.New("offset metadata too large")                  // 12
	ErrCommitTooLarge        = errors.New("offset commit too large")                    // 28
	ErrMemberIDRequired      = errors.New("member id required")                         // 79
	ErrGroupFull             = errors.New("group has reached group.max.size")           // 81
	ErrFencedInstance        = errors.New("group.instance.id fenced by another member") // 82
	ErrNonEmptyGroup         = errors.New("group is not empty")                         // 68
	ErrGroupNotFound         = errors.New("group not found")                            // 69
	ErrGroupSubscribed       = errors.New("group is subscribed to the topic")           // 86
	// 15 (retriable)
	ErrStateLimit = errors.New("coordinator state is at its size limit")
)

const (
	// nameMax limits a group ID, client ID, group.instance.id or protocol name, in bytes. A record
	// field holds 32,767 bytes, and a member ID is one of these names plus a suffix.
	nameMax = 16 << 10
	// pendingMax limits member IDs that were issued but not yet used to join. The oldest is evicted
	// first; a client that uses it later is issued a new one.
	pendingMax = 10_000

	// stateBytesMax limits the state of all groups on one partition of __consumer_offsets; above it
	// nothing may grow until some state expires. Above softLimitBytes, about 700,000 offsets, new
	// groups and offsets for new partitions are rejected, so that existing ones keep working.
	stateBytesMax  = 128 << 20
	softLimitBytes = stateBytesMax / 2
	// groupBytes is the approximate size of an empty group.
	groupBytes = 1 << 10

	// newMemberTimeout is how long a new member may wait in Join. It cannot heartbeat, because it
	// does not know its ID yet.
	newMemberTimeout Millis = 5 * 60_000
)

// Settings are the broker's consumer group settings. Names and defaults are Kafka's.
type Settings struct {
	// group.min.session.timeout.ms, group.max.session.timeout.ms
	SessionTimeoutMin, SessionTimeoutMax Millis
	InitialRebalanceDelay                Millis // group.initial.rebalance.delay.ms
	MaxSize                              int    // group.max.size
	OffsetMetadataMax                    int    // offset.metadata.max.bytes
	OffsetsRetention                     Millis // offsets.retention.minutes
	// offsets.retention.check.interval.ms; 0: OffsetsRetention
	OffsetsInterval Millis
}

// Groups holds the consumer groups of one partition of __consumer_offsets. It is not safe for
// concurrent use.
//
// Each request takes a respond callback that is called exactly once, during that call or a later
// call of any method. The callback must not call Groups. The state runs ahead of the log, so the
// caller may send a response only after all records that TakeRecords has returned up to then are
// committed.
type Groups struct {
	settings   Settings
	newID      func() string
	clock      clock
	batchLimit int // see SetBatchLimit

	groups  map[string]*group
	names   []string // of all groups, possibly including deleted ones; sorted if inOrder
	inOrder bool
	pending memberSet // IDs issued with ErrMemberIDRequired and not yet used

	timers      timers
	records     []Record // for TakeRecords
	events      []Event  // for TakeEvents
	bytes       int64    // size of LiveRecords
	memberBytes int64    // size of all members, including pending ones
	spareBytes  int64    // see spareBytesMax
}

// group is one consumer group.
type group struct {
	name         string
	state        string
	since        instant // when it entered this state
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
	phase timer
	// initialEnd is the deadline of the initial rebalance delay of a previously Empty group, else
	// 0. memberAdded is set if a member has joined since phase was armed.
	initialEnd  Time
	memberAdded bool

	record      []byte // the group's value in the log, or nil
	offsets     map[string]map[int32]offset
	offsetCount int
}

// New returns an empty Groups. newID generates the random part of a member ID. wallClock supplies
// record timestamps and may step in either direction.
func New(settings Settings, newID func() string, wallClock func() Timestamp) *Groups {
	return &Groups{settings: settings, newID: newID, clock: clock{wall: wallClock}, batchLimit: RecordBytesMax, groups: map[string]*group{}}
}

// FinishReplay ends the replay and restarts every member's session timeout.
func (g *Groups) FinishReplay(now Time) {
	for _, gr := range g.sorted() {
		for m := range gr.members.all() {
			g.renewSession(now, m)
		}
		if gr.state == CompletingRebalance {
			g.timers.set(&gr.phase, now+Time(gr.rebalanceTimeout()))
		}
	}
	g.clock.begin(now)
}

// Deadline returns the latest time at which Advance must be called, or 0 if no timer is set.
func (g *Groups) Deadline() Time {
	if len(g.timers) == 0 {
		return 0
	}
	return g.timers[0].at
}

// Advance fires the session and rebalance timeouts that are due.
func (g *Groups) Advance(now Time) { g.timers.advance(now) }

// stateBytes returns the approximate size of all groups.
func (g *Groups) stateBytes() int64 { return g.bytes + g.memberBytes + groupBytes*int64(len(g.groups)) }

// group returns the named group, creating it if needed.
func (g *Groups) group(name string) *group {
	gr := g.groups[name]
	if gr == nil {
		gr = &group{name: name, state: Empty, since: unknownInstant, instances: map[string]*member{}, supported: map[string]int{}}
		gr.phase.expired = func(now Time) { g.phaseExpired(now, gr) }
		g.groups[name] = gr
		if len(g.names) > 2*len(g.groups)+1000 {
			g.sorted() // prunes deleted names
		}
		g.names, g.inOrder = append(g.names, name), false
	}
	return gr
}

// dropUnused removes a group that has no records, members or pending members.
func (g *Groups) dropUnused(gr *group) {
	if gr.state == Empty && gr.pending == 0 && gr.record == nil && len(gr.offsets) == 0 {
		delete(g.groups, gr.name)
	}
}

// sorted returns all groups, sorted by name.
func (g *Groups) sorted() []*group {
	g.sortNames()
	all := make([]*group, 0, len(g.groups))
	for _, name := range g.names {
		if gr := g.groups[name]; gr != nil {
			all = append(all, gr)
		}
	}
	return all
}

func (g *Groups) sortNames() {
	if g.inOrder {
		return
	}
	slices.Sort(g.names)
	g.names = slices.DeleteFunc(slices.Compact(g.names), func(name string) bool { return g.groups[name] == nil })
	g.inOrder = true
}

// enter moves a group to a new state.
func (g *Groups) enter(now Time, gr *group, state string) {
	gr.state, gr.since = state, g.clock.read(now)
}

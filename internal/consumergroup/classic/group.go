// Package classic is the classic consumer group protocol as a pure state machine: requests, time and the records of a log go in;
// answers, and records for the log, come out. It has no clock, no goroutine, no file and no randomness of its own.
//
//	Replay…, Begin     the records of a partition of __consumer_offsets become groups; sessions begin anew
//	Join, Sync, …      a request changes a group and is answered, at once or when the others have come
//	Deadline, Advance  what time changes: sessions end, a rebalance goes on without those who are late
//	Expire             removes offsets and empty groups that are past their retention
//	Take               what the log must hold before any answer given until then may be heard
//	Live               the log written anew, in pieces
//
// A group is Empty, PreparingRebalance (its members join), CompletingRebalance (its leader assigns) or Stable; the rules are
// Apache Kafka's unless a comment says otherwise.
//
// Invariants:
//
//  1. A generation is in the log before anybody hears of it: the record of a group is written when its join phase completes, and
//     again with the assignments. So no two coordinators give one generation to different members.
//  2. The log alone decides what a group is: for each key the last record holds. A group that rebalances is in the log as it was
//     before, and Live repeats those records as they are.
//  3. At most one member has a group.instance.id; who had it before is answered ErrFencedInstance.
//  4. All members of a group share its protocol type and at least one protocol.
//  5. Every request is answered exactly once: Join by the end of the join phase, Sync by the end of the sync phase, all others
//     during the call. Both phases end with the largest rebalance timeout of the members, or earlier.
//  6. What clients can make us hold is bounded: memberBytesMax for the members of a group, pendingMax ids that nobody uses,
//     nameMax for a name, commitBytesMax for one commit, stateBytesMax for all groups together, Settings for the rest.
package classic

import (
	"errors"
	"slices"
)

// Time is a positive reading of a monotonic clock in milliseconds. It drives timeouts and is never
// stored; see Timestamp. Millis is a duration in milliseconds.
type (
	Time   int64
	Millis int64
)

// What a request can be answered with instead of success. Package server maps them to Kafka's codes.
var (
	ErrInvalidGroupID        = errors.New("invalid group id")                                  // 24
	ErrUnknownMember         = errors.New("the group does not know this member")               // 25
	ErrInvalidSessionTimeout = errors.New("session timeout out of bounds")                     // 26
	ErrRebalanceInProgress   = errors.New("the group is rebalancing: join again")              // 27
	ErrIllegalGeneration     = errors.New("not the group's generation")                        // 22
	ErrInconsistentProtocol  = errors.New("no protocol that all members of the group support") // 23
	ErrMetadataTooLarge      = errors.New("offset metadata too large")                         // 12
	ErrCommitTooLarge        = errors.New("too much in one commit")                            // 28
	ErrMemberIDRequired      = errors.New("join again with the member id given here")          // 79
	ErrGroupFull             = errors.New("the group has group.max.size members")              // 81
	ErrFencedInstance        = errors.New("another member has taken this group.instance.id")   // 82
	ErrNonEmptyGroup         = errors.New("the group has members")                             // 68
	ErrGroupNotFound         = errors.New("there is no such group")                            // 69
	ErrGroupSubscribed       = errors.New("the group is subscribed to the topic")              // 86
	ErrStateLimit            = errors.New("the coordinator has no room for more")              // 15: asked again, by when some may have expired
)

const (
	// nameMax is the most bytes that a group id, client id, group.instance.id or protocol name may have. A record has room for
	// 32,767, and a member id is made of one of them.
	nameMax = 16 << 10
	// memberBytesMax is how much the members of one group may bring with them, and how much their leader may assign: a record
	// holds both, and has to fit into one batch.
	memberBytesMax = 4 << 20
	// pendingMax is how many member ids are remembered with which nobody has joined yet. The oldest goes first; who comes with
	// it later is given another one.
	pendingMax = 10_000
	// commitBytesMax bounds the records of one commit, each of which repeats the name of the group.
	commitBytesMax = 4 << 20

	// stateBytesMax bounds what the groups of a partition of __consumer_offsets hold together: beyond it nothing grows. Beyond
	// crowdedBytes, which is some 700,000 offsets, there are no further groups and no offsets of further partitions, so that those
	// who are there go on.
	stateBytesMax = 128 << 20
	crowdedBytes  = stateBytesMax / 2
	// groupBytes is about what a group takes that has nothing.
	groupBytes = 1 << 10

	// newMemberTimeout is how long a new member may wait in Join: it has no id yet with which it could say that it lives.
	newMemberTimeout Millis = 5 * 60_000
)

// Settings bound what members may ask for; names and defaults are Kafka's.
type Settings struct {
	SessionTimeoutMin, SessionTimeoutMax Millis // group.min.session.timeout.ms, group.max.session.timeout.ms
	InitialRebalanceDelay                Millis // group.initial.rebalance.delay.ms
	MaxSize                              int    // group.max.size
	OffsetMetadataMax                    int    // offset.metadata.max.bytes
	OffsetsRetention                     Millis // offsets.retention.minutes
	OffsetsInterval                      Millis // offsets.retention.check.interval.ms; 0: OffsetsRetention
}

// Groups are the groups of one partition of __consumer_offsets. They belong to one goroutine.
//
// Whoever asks hands over a function that is called exactly once with the answer, during the call or during a later one of any
// method; it must not call Groups. The caller passes an answer on only when all records are committed that Take gave up to then:
// the state, and with it every answer, runs ahead of the log.
type Groups struct {
	settings Settings
	newID    func() string
	clock    clock

	groups  map[string]*group
	names   []string // of all groups, and perhaps of some that are gone; sorted when inOrder
	inOrder bool
	pending roster // members to be: ids given out with ErrMemberIDRequired

	timers  timers
	records []Record // for Take
	bytes   int64    // of the records that Live would write
	brought int64    // the sizes of all members, and of members to be
}

// group is one group.
type group struct {
	name         string
	state        string
	since        stamp // when it entered this state
	generation   int32
	protocolType string // "" until somebody joins
	protocol     string // "" unless a generation has one

	members   roster
	leader    *member // nil: no members
	instances map[string]*member
	supported map[string]int // how many members support a protocol
	pending   int            // how many ids of Groups.pending are for this group
	joining   int            // how many members wait in Join
	size      int            // of all members, in bytes

	// phase ends the join phase or, in CompletingRebalance and Stable, the time to sync.
	phase timer
	// initialEnd is not 0 in the join phase of a group that was Empty: its end at the latest. grown says that somebody has joined
	// since phase was set.
	initialEnd Time
	grown      bool

	record  []byte // the value that the log has for this group; nil: none
	offsets map[string]map[int32]offset
}

// New returns no groups. newID makes the random part of a member id. wallClock supplies the
// timestamps of records and may step in either direction.
func New(settings Settings, newID func() string, wallClock func() Timestamp) *Groups {
	return &Groups{settings: settings, newID: newID, clock: clock{wall: wallClock}, groups: map[string]*group{}}
}

// Begin ends the replay: each member's session begins anew.
func (g *Groups) FinishReplay(now Time) {
	for _, gr := range g.sorted() {
		for m := range gr.members.all() {
			g.renew(now, m)
		}
		if gr.state == CompletingRebalance {
			g.timers.set(&gr.phase, now+Time(gr.rebalanceTimeout()))
		}
	}
	g.clock.begin(now)
}

// Deadline is when Advance must be called at the latest; 0: nothing is due.
func (g *Groups) Deadline() Time {
	if len(g.timers) == 0 {
		return 0
	}
	return g.timers[0].at
}

// Advance lets time pass: sessions end, rebalances complete.
func (g *Groups) Advance(now Time) { g.timers.advance(now) }

// held is about how many bytes all groups take.
func (g *Groups) held() int64 { return g.bytes + g.brought + groupBytes*int64(len(g.groups)) }

// group returns the group of this name, made if need be.
func (g *Groups) group(name string) *group {
	gr := g.groups[name]
	if gr == nil {
		gr = &group{name: name, state: Empty, since: unknownStamp, instances: map[string]*member{}, supported: map[string]int{}}
		gr.phase.expired = func(now Time) { g.phaseEnded(now, gr) }
		g.groups[name] = gr
		if len(g.names) > 2*len(g.groups)+1000 {
			g.sorted() // forgets those that are gone
		}
		g.names, g.inOrder = append(g.names, name), false
	}
	return gr
}

// dropUnused removes a group of which neither the log nor a member knows.
func (g *Groups) dropUnused(gr *group) {
	if gr.state == Empty && gr.pending == 0 && gr.record == nil && len(gr.offsets) == 0 {
		delete(g.groups, gr.name)
	}
}

// sorted returns all groups in the order of their names.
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

// enter changes the state.
func (g *Groups) enter(now Time, gr *group, state string) {
	gr.state, gr.since = state, g.clock.stamp(now)
}

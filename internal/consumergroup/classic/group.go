// Package classic implements the classic consumer group protocol as a pure state machine. Its
// inputs are requests, time and log records; its outputs are responses and new log records. It has
// no clock, goroutine, file or randomness of its own. Package store has the offsets, the timers and
// the queue of records.
//
//	Replay, FinishReplay  load groups from a partition of __consumer_offsets, restart sessions
//	Join, Sync, ...       handle a request; respond at once or when the rebalance phase ends
//	Export, Import        hand a group to the consumer protocol, and take it back
//
// In this protocol one member, the leader, assigns the partitions, so all members meet twice in
// each rebalance. Suppose that A is alone in a Stable group when B joins. The group enters
// PreparingRebalance (the join phase), and B's Join waits until a heartbeat has told A to join
// again. Both then get the next generation, and the group enters CompletingRebalance (the sync
// phase). B's Sync waits for A's, which carries the assignments and makes the group Stable. A group
// without members is Empty.
//
// The rules are Apache Kafka's unless a comment says otherwise.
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
//  7. A group's record fits in one batch of the log (recordLimit).
package classic

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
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

	groups  map[string]*group          // those with a record, members or pending members
	pending memberSet                  // IDs issued with ErrMemberIDRequired and not yet used
	spare   sharedlimit.Ledger[string] // by owner; see spareBytesMax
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

// Status implements store.Members.
func (gr *group) Status() store.Status {
	return store.Status{
		Type: store.TypeClassic, ProtocolType: gr.protocolType, State: gr.state, Members: gr.members.len(), Since: gr.since, Awaited: gr.pending > 0,
	}
}

// MayCommit implements store.Members.
func (gr *group) MayCommit(now store.Time, m store.Membership, _ []store.Commit) error {
	found, err := gr.member(m.Member, m.Instance)
	switch {
	case err != nil:
		return err
	case m.Generation != gr.generation:
		return store.ErrIllegalGeneration
	case m.Transactional: // sent by a producer, which says nothing about the member's session
		return nil
	case gr.state == CompletingRebalance:
		return ErrRebalanceInProgress
	}
	gr.owner.keepAlive(now, found)
	return nil
}

// MayFetch implements store.Members. A classic group does not check membership.
func (gr *group) MayFetch(store.Membership) error { return nil }

// Restamp implements store.Members.
func (gr *group) Restamp(since store.Instant) {
	gr.since = since
	gr.owner.write(gr)
}

// Drop implements store.Members.
func (gr *group) Drop() { gr.owner.dropGroup(gr) }

// LiveRecords implements store.Members.
func (gr *group) LiveRecords(record func(store.Record)) {
	if gr.record != nil {
		record(store.Record{Key: groupKey(gr.name), Value: gr.record})
	}
}

// Subscription returns the union of the members' subscriptions.
func (gr *group) Subscription() store.Subscription {
	all := store.Subscription{}
	var previous []byte // most members repeat these topics
	for m := range gr.members.all() {
		metadata := m.metadata(gr.protocol)
		if previous != nil && bytes.HasPrefix(metadata, previous) {
			continue
		}
		if previous = readTopics(all, metadata); previous == nil || gr.protocolType != store.ConsumerProtocolType {
			return nil
		}
	}
	return all
}

// readTopics adds the topics in a member's metadata to s. Every version starts with the version and
// an array of topic names. It returns that prefix, or nil if it is malformed.
func readTopics(s store.Subscription, metadata []byte) []byte {
	if len(metadata) < 6 || int16(binary.BigEndian.Uint16(metadata)) < 0 {
		return nil
	}
	count, rest := binary.BigEndian.Uint32(metadata[2:]), metadata[6:]
	for range count {
		if len(rest) < 2 {
			return nil
		}
		size := int(binary.BigEndian.Uint16(rest))
		if rest = rest[2:]; size > len(rest) {
			return nil
		}
		if _, ok := s[string(rest[:size])]; !ok {
			s[string(rest[:size])] = struct{}{}
		}
		rest = rest[size:]
	}
	return metadata[:len(metadata)-len(rest)]
}

// sameSubscription reports whether a and b subscribe to the same topics. It ignores the rest of a
// consumer's metadata, such as owned partitions, which changes on every restart.
func sameSubscription(protocolType string, a, b []byte) bool {
	before, after := store.Subscription{}, store.Subscription{}
	if protocolType == store.ConsumerProtocolType && readTopics(before, a) != nil && readTopics(after, b) != nil {
		return maps.Equal(before, after)
	}
	return bytes.Equal(a, b)
}

// Description is a consumer group in a DescribeGroups response. Protocol is empty unless the group
// is Stable.
type Description struct {
	ProtocolType, Protocol, State string
	Members                       []DescribedMember
}

// DescribedMember is a member in a DescribeGroups response. Metadata is empty unless the group is
// Stable. In PreparingRebalance, Assignment is the previous generation's. The caller may retain
// both slices but not modify them.
type DescribedMember struct {
	Member               string
	Instance             *string
	ClientID, ClientHost string
	Metadata, Assignment []byte
}

// Describe handles DescribeGroups for one group. It returns nil if the group does not exist.
func (g *Groups) Describe(group string) *Description {
	gr := g.groups[group]
	switch {
	case gr == nil && g.Has(group): // it has only offsets
		return &Description{State: store.Empty}
	case gr == nil:
		return nil
	}
	d := &Description{ProtocolType: gr.protocolType, State: gr.state, Members: make([]DescribedMember, 0, gr.members.len())}
	for m := range gr.members.all() {
		described := DescribedMember{Member: m.id, Instance: m.instance, ClientID: m.clientID, ClientHost: m.clientHost, Assignment: m.assignment}
		if gr.state == store.Stable {
			d.Protocol, described.Metadata = gr.protocol, m.metadata(gr.protocol)
		}
		d.Members = append(d.Members, described)
	}
	return d
}

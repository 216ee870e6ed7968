// Package consumer implements the consumer group protocol of KIP-848 as a pure state machine. Its
// inputs are requests, time, topics and log records; its outputs are responses, new log records and
// tasks. It has no clock, goroutine, file or randomness of its own. Package store has the offsets,
// the timers and the queue of records.
//
//	Replay, FinishReplay  load groups from a partition of __consumer_offsets, restart sessions
//	SetTopics             say which topics exist
//	ConsumerHeartbeat     join, leave, change a subscription, and reconcile
//	Join, Sync, ...       serve a classic member, here or in package classic
//	TakeTasks, Finish     slow work, which the caller runs on another goroutine
//
// A group converges in three steps, each with its own epoch:
//
//   - The group epoch rises when a member, a subscription or a subscribed topic changes. The group
//     is then Assigning.
//   - An assignor computes every member's target, and the assignment epoch becomes the group epoch
//     (target.go). The group is then Reconciling.
//   - Each member revokes what is not in its target, moves its member epoch to the assignment
//     epoch, and gets the rest as others release it (reconcile.go). The group is then Stable.
//
// The rules are Apache Kafka's unless a comment says otherwise.
//
// Invariants:
//
//  1. At most one member holds a partition. A member holds it from the record that assigns it until
//     the member reports that it has revoked it, or is removed. Partitions are compared by topic
//     name, because classic members cannot tell a recreated topic from the deleted one.
//  2. Every prefix of the records is a safe state from which the group converges (records.go).
//  3. The log holds every epoch, target and assignment, so a replay causes no rebalance.
//  4. Targets are computed only from topics at least as new as those of any earlier coordinator.
//  5. At most one member has a given group.instance.id.
//  6. A request costs time and log bytes in proportion to its member, unless it assigns or converts
//     the group. A group is assigned at most once per assignment interval.
//  7. Memory is limited (checkGrowth), and every record fits in one batch of the log.
package consumer

import (
	"errors"
	"math"

	"github.com/oncemq/oncemq/internal/consumergroup/assignor"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// MigrationPolicy is group.consumer.migration.policy: in which directions a group with members may
// change its protocol.
type MigrationPolicy struct{ Upgrade, Downgrade bool }

// Settings are the broker's settings for the consumer protocol.
type Settings struct {
	Disabled bool // group.coordinator.rebalance.protocols lacks "consumer"
	// Assignors is group.consumer.assignors: at least one name from package assignor, the default
	// first.
	Assignors []string
	MaxSize   int // group.consumer.max.size
	Migration MigrationPolicy
}

// DefaultSettings returns Kafka's defaults.
func DefaultSettings() Settings {
	return Settings{Assignors: assignor.Names(), MaxSize: math.MaxInt32, Migration: MigrationPolicy{Upgrade: true, Downgrade: true}}
}

// Timing holds the settings that a group config can override.
type Timing struct {
	SessionTimeout     store.Millis // consumer.session.timeout.ms
	HeartbeatInterval  store.Millis // consumer.heartbeat.interval.ms
	AssignmentInterval store.Millis // consumer.assignment.interval.ms
}

// DefaultTiming returns Kafka's defaults.
func DefaultTiming() Timing {
	return Timing{SessionTimeout: 45_000, HeartbeatInterval: 5_000, AssignmentInterval: 1_000}
}

// Topics is an immutable version of the cluster's topics, safe for concurrent use. Values must be
// comparable, and unequal if the topics or the rights to describe them may differ.
type Topics interface {
	// ByName returns a topic's ID and number of partitions, which is 0 if it does not exist.
	ByName(name string) (id [16]byte, partitions int32)
	// Names returns all names in any order. The caller owns the slice.
	Names() []string
}

// Groups holds the groups of both types of one partition of __consumer_offsets. It passes requests
// for classic groups on to package classic. The rules of store.Store for concurrency and responses
// apply.
type Groups struct {
	*store.Store
	classic  *classic.Groups
	settings Settings
	timing   func(group string) Timing
	newID    func() string

	groups  map[string]*group
	loading map[string]loadedGroup // until FinishReplay

	topics        Topics // the last that were set
	topicsVersion int64  // counts the changes of topics
	paused        bool   // see SetTopics

	tasks      []Task // for TakeTasks
	running    int    // tasks that are not finished
	inlineWork int    // inlineWorkMax, except in tests
}

// New returns the groups that share the empty store of c. timing returns the current settings of a
// group, and newID generates a member ID.
func New(c *classic.Groups, settings Settings, timing func(group string) Timing, newID func() string) *Groups {
	return &Groups{
		Store: c.Store, classic: c, settings: settings, timing: timing, newID: newID,
		groups: map[string]*group{}, loading: map[string]loadedGroup{}, paused: true, inlineWork: inlineWorkMax,
	}
}

// SetTopics sets the topics for later requests. They must be at least as new as any that this or an
// earlier coordinator has used; older ones would take partitions away from the members.
//
// Before the first call, and after a call with nil, no target is computed, no regex is resolved and
// no classic group is upgraded. Members still join, leave and reconcile.
func (g *Groups) SetTopics(topics Topics) {
	g.paused = topics == nil
	if !g.paused && topics != g.topics {
		g.topics = topics
		g.topicsVersion++
	}
}

// IsConsumerGroup reports whether a group exists and has the type store.TypeConsumer.
func (g *Groups) IsConsumerGroup(name string) bool { return g.groups[name] != nil }

// Request errors beyond those of packages store and classic, each with the Kafka error code to
// which the server maps it. They are often wrapped, and the whole text is meant for the client.
var (
	ErrInvalidRequest      = errors.New("invalid request")                                      // 42
	ErrFencedEpoch         = errors.New("member epoch is fenced")                               // 110
	ErrUnreleasedInstance  = errors.New("group.instance.id is still in use by another member")  // 111
	ErrUnsupportedAssignor = errors.New("unsupported assignor")                                 // 112
	ErrStaleEpoch          = errors.New("member epoch is stale")                                // 113
	ErrInvalidRegex        = errors.New("invalid regular expression")                           // 128
	ErrCommitVersion       = errors.New("the consumer protocol needs OffsetCommit v9 or later") // 35
	// 35
	ErrDisabled = errors.New("the consumer protocol is disabled by group.coordinator.rebalance.protocols; use group.protocol=classic")
	// 14 (retriable); see Groups.SetTopics
	ErrNoTopics = errors.New("coordinator has not confirmed its topic metadata")
)

// tasksMax limits the unfinished tasks of one Groups. A later heartbeat starts the task that had no
// room. Regexes may use only half, so that slow ones delay no assignment.
const tasksMax = 128

// Task is work that would delay other groups: resolving a regex, or assigning a large group.
type Task interface {
	// Step does some of the work and reports whether all is done. It does not touch Groups, so any
	// goroutine may call it.
	Step() (done bool)

	finish(now store.Time)
}

// TakeTasks returns the tasks that were started since the last call. The caller must call Step
// until a task is done, and then Finish.
func (g *Groups) TakeTasks() []Task {
	tasks := g.tasks
	g.tasks = nil
	return tasks
}

// Finish applies the result of a task that is done.
func (g *Groups) Finish(now store.Time, t Task) {
	g.running--
	t.finish(now)
}

func (g *Groups) start(t Task) {
	g.running++
	g.tasks = append(g.tasks, t)
}

// Package sharegroup implements the coordinator's side of share groups (KIP-932) as a pure state
// machine. Its inputs are requests, time, topics and log records; its outputs are responses and new
// log records. It has no clock, goroutine, file or randomness of its own. Package store has the
// names, the positions, the timers and the queue of records.
//
//	Replay, FinishReplay    load groups from a partition of __consumer_offsets, restart sessions
//	SetTopics               say which topics exist
//	Heartbeat, Describe     join, leave and change a subscription
//	Join, Report            serve the leader of a partition
//	AlterOffsets, DeleteOffsets  serve an operator
//	Starts, NewLister       tell where the groups start, for their lag
//	FollowTopics, ExpireOrigins  keep track of deleted and new topics
//
// Every member gets all partitions of its topics, so there is nothing to rebalance or revoke. Which
// records are finished is known only to the partitions. The coordinator has a position for each: a
// state ID, and a start offset that trails the partition's. A partition that finds another ID here
// starts anew at that offset, and one that finds none drops its state.
//
// Invariants:
//
//  1. A position gets a new state ID whenever it is created or altered, and never otherwise. So no
//     report about earlier deliveries changes it, or brings it back after a deletion.
//  2. A position goes only with its topic or by an operator's request. It does not expire.
//  3. A missing position is reported only on topics at least as new as any earlier coordinator's.
//  4. Every prefix of the records is a valid state: a group's header precedes its other records, and
//     its tombstone follows theirs.
//  5. The log has every epoch, so a replay fences no member.
//  6. Memory is limited (checkGrowth, missingOrigins), and every record fits in one batch of the log.
//  7. A subscription gets its origin from topics at least as new as its request. So a topic that
//     existed before is never taken for a new one.
//  8. A group has the same settings.ShareDefaults from its creation to its deletion.
package sharegroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Request errors beyond those of package store, each with the Kafka error code to which the server
// maps it. They are often wrapped, and the whole text is meant for the client.
var (
	ErrInvalidRequest = errors.New("invalid request")                              // 42
	ErrFencedEpoch    = errors.New("member epoch is fenced")                       // 110
	ErrUnknownTopic   = errors.New("topic or partition does not exist")            // 3
	ErrNoOffsets      = errors.New("the share group has no offsets for the topic") // 3
	// 14 (retriable); see Groups.SetTopics
	ErrNoTopics = errors.New("coordinator has not confirmed its topic metadata")
)

// ErrUnconfirmed asks the caller to repeat a heartbeat with Request.Confirmed.
var ErrUnconfirmed = errors.New("a new subscription needs confirmed topic metadata")

// Settings are the effective settings of one group.
type Settings struct {
	MaxSize           int          // group.share.max.size
	SessionTimeout    store.Millis // share.session.timeout.ms
	HeartbeatInterval store.Millis // share.heartbeat.interval.ms
	ReadsBacklog      bool         // share.auto.offset.reset is not latest
}

// Topics is an immutable version of the cluster's topics. Values must be comparable, and unequal if
// the topics may differ.
type Topics interface {
	// ByName returns a topic's ID and number of partitions, which is 0 if it does not exist.
	ByName(name string) (id [16]byte, partitions int32)
	// IsMirror reports whether a topic is a mirror that is not yet promoted.
	IsMirror(name string) bool
}

// lookUp returns the topic with a name, which has no ID and no partitions if it does not exist.
func lookUp(topics Topics, name string) Topic {
	id, partitions := topics.ByName(name)
	return Topic{Name: name, ID: id, Partitions: partitions, mirror: topics.IsMirror(name)}
}

// Config connects the groups to their node.
type Config struct {
	// Settings returns the current settings of a group that has some defaults.
	Settings func(group string, defaults settings.ShareDefaults) Settings
	// NewDefaults returns the defaults for a group that is created now.
	NewDefaults func() settings.ShareDefaults
	// NewID returns a random state ID that is not zero.
	NewID func() share.StateID
}

// Groups holds the share groups of one partition of __consumer_offsets. The rules of store.Store for
// concurrency and responses apply.
type Groups struct {
	store  *store.Store
	config Config

	groups  map[string]*group
	loading map[string]*loadedGroup // until FinishReplay

	topics        Topics
	topicsVersion int64 // counts the changes of topics
	writeErr      error // see SetWriteError
}

// New returns the share groups of an empty store.
func New(s *store.Store, config Config) *Groups {
	return &Groups{store: s, config: config, groups: map[string]*group{}, loading: map[string]*loadedGroup{}}
}

// Defaults returns the defaults that a share group has, or would get if it were created now.
func (g *Groups) Defaults(name string) settings.ShareDefaults {
	if gr := g.groups[name]; gr != nil {
		return gr.defaults
	}
	return g.config.NewDefaults()
}

// SetTopics sets the topics for later requests. They must be at least as new as any that this or an
// earlier coordinator has used. Until the first call, whatever needs them fails with ErrNoTopics.
func (g *Groups) SetTopics(topics Topics) {
	if topics != g.topics {
		g.topics = topics
		g.topicsVersion++
	}
}

// SetWriteError makes the later requests that would add or change a member, or create a position,
// fail with err. Reports and new assignments are postponed. nil ends that.
func (g *Groups) SetWriteError(err error) { g.writeErr = err }

// sorted returns the groups, ordered by name.
func (g *Groups) sorted() (all []*group) {
	for _, name := range slices.Sorted(maps.Keys(g.groups)) {
		all = append(all, g.groups[name])
	}
	return all
}

// find returns a share group, or an error that wraps store.ErrGroupNotFound.
func (g *Groups) find(name string) (*group, error) {
	switch gr := g.groups[name]; {
	case gr != nil:
		return gr, nil
	case g.store.Has(name):
		return nil, fmt.Errorf("%w: %.100q is not a share group", store.ErrGroupNotFound, name)
	default:
		return nil, fmt.Errorf("%w: %.100q", store.ErrGroupNotFound, name)
	}
}

// findOrNew is find, but for an unused name it returns a group that does not exist until its create
// is called.
func (g *Groups) findOrNew(name string) (*group, error) {
	if !g.store.Has(name) {
		return g.newGroup(name), nil
	}
	return g.find(name)
}

package consumer

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// The states of a consumer group between store.Empty and store.Stable, named as in Kafka.
const (
	Assigning   = "Assigning"
	Reconciling = "Reconciling"
)

// The values of store.Cause.Reason that only this protocol has.
const (
	reasonSubscription = "subscription changed"
	reasonAssignor     = "assignor changed"
	reasonTopics       = "topics changed"
	reasonRegex        = "regex matches changed"
	reasonLostRecords  = "records lost"
)

// header is the part of a group that its own record stores.
type header struct {
	epoch, assignmentEpoch Epoch
	topicsHash             uint64        // of the topics for which the targets were computed
	since                  store.Instant // the last change of epoch
}

// group is one consumer group. It implements store.Members.
type group struct {
	owner *Groups
	name  string
	header
	headerSize int // of its record
	size       int // of its records and memory; see account

	members   map[string]*member // by member ID
	instances map[string]*member
	nextSlot  slot
	holders   map[store.Partition]*member // of all assigned and revoking partitions
	settled   int                         // members for which isSettled holds
	targeted  int                         // partitions in all targets

	lists     map[string]*topicList // by key
	regexes   map[string]*regex     // by pattern
	topics    map[string]int        // how many lists and regexes have each name
	assignors map[string]int        // how many members ask for each assignor

	classicMembers int
	protocols      map[string]int // how many classic members support each protocol

	topicsVersion  int64      // of the topics with which topicsHash was last compared
	assignAfter    store.Time // the end of the assignment interval
	assigning      bool       // an assignment task is running
	downgradeAfter store.Time // the end of the pause after a downgrade did not fit
	rebalancing    bool       // the event RebalanceCompleted is due
}

// newGroup returns a group that is neither in Groups nor in the log yet.
func (g *Groups) newGroup(name string) *group {
	return &group{
		owner: g, name: name, header: header{epoch: 1, assignmentEpoch: 1},
		members: map[string]*member{}, instances: map[string]*member{}, holders: map[store.Partition]*member{},
		lists: map[string]*topicList{}, regexes: map[string]*regex{}, topics: map[string]int{},
		assignors: map[string]int{}, protocols: map[string]int{},
	}
}

// attach adds the group to Groups and the store.
func (gr *group) attach() {
	gr.owner.groups[gr.name] = gr
	gr.owner.Attach(gr.name, gr)
}

// detach undoes attach.
func (gr *group) detach() {
	delete(gr.owner.groups, gr.name)
	gr.owner.Detach(gr.name)
}

// exists reports whether the group is attached.
func (gr *group) exists() bool { return gr.owner.groups[gr.name] == gr }

func (gr *group) state() string {
	switch {
	case len(gr.members) == 0:
		return store.Empty
	case gr.epoch != gr.assignmentEpoch:
		return Assigning
	case gr.settled < len(gr.members):
		return Reconciling
	}
	return store.Stable
}

// sortedMembers returns the members in the order in which they joined.
func (gr *group) sortedMembers() []*member {
	return slices.SortedFunc(maps.Values(gr.members), func(a, b *member) int { return cmp.Compare(a.slot, b.slot) })
}

// bumpEpoch asks for new targets. It must precede the record of the change that needs them, so that
// no prefix of the log has the change without the epoch.
func (gr *group) bumpEpoch(now store.Time, cause store.Cause) {
	gr.epoch = gr.epoch%math.MaxInt32 + 1
	gr.since = gr.owner.Instant(now)
	gr.writeHeader()
	if !gr.rebalancing {
		gr.rebalancing = true
		gr.emit(store.RebalanceStarted, cause)
	}
}

// reportEnd emits the event that ends a rebalance, if it has ended.
func (gr *group) reportEnd() {
	switch state := gr.state(); {
	case !gr.rebalancing:
	case state == store.Stable:
		gr.rebalancing = false
		gr.emit(store.RebalanceCompleted, store.Cause{})
	case state == store.Empty:
		gr.rebalancing = false
		gr.emit(store.GroupEmptied, store.Cause{})
	}
}

func (gr *group) emit(kind store.EventKind, cause store.Cause) {
	gr.owner.Emit(store.Event{
		Kind: kind, Group: gr.name, Generation: int32(gr.epoch), Members: len(gr.members), Protocol: gr.assignor(), Cause: cause,
	})
}

// assignor returns the assignor that most members ask for. The order of Settings.Assignors breaks
// ties.
func (gr *group) assignor() string {
	all := gr.owner.settings.Assignors
	chosen := all[0]
	for _, name := range all[1:] {
		if gr.assignors[name] > gr.assignors[chosen] {
			chosen = name
		}
	}
	return chosen
}

// add changes a count by 1 or -1, and deletes it at 0.
func add(counts map[string]int, key string, by int) {
	counts[key] += by
	if counts[key] == 0 {
		delete(counts, key)
	}
}

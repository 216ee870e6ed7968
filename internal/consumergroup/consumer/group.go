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

const (
	// groupBytesMax limits the records and memory of one group, so that a single group cannot push
	// the store over the limit for new groups and offsets.
	groupBytesMax = 48 << 20
	// partitionsMax limits the partitions that a group subscribes to.
	partitionsMax = 250_000
	// topicListBytesMax limits namesBytes of one subscription and of the matches of one regex.
	topicListBytesMax = 4 << 20
	// subscribedNamesMax limits the topic names in all distinct subscriptions of a group, in each of
	// which the matches of its regex count again.
	subscribedNamesMax = 2_000_000
	// regexesMax limits the distinct regexes of a group.
	regexesMax = 1000

	// Approximate memory, in bytes, of a member without its strings, of a topic name without its
	// text, of a partition in a target with its entry in group.holders, and of a held partition.
	memberBytes = 640
	nameBytes   = 64
	targetBytes = 96
	heldBytes   = 16
	// headerBytes is an upper bound on what a batch and a record add to a group ID and a value.
	headerBytes = 256
)

// namesBytes returns the approximate memory of topic names.
func namesBytes(names []string) int {
	size := nameBytes * len(names)
	for _, name := range names {
		size += len(name)
	}
	return size
}

// account adds to the size of the group's records and to its other memory.
func (gr *group) account(records, memory int) {
	gr.size += records + memory
	gr.owner.Account(gr.name, records, memory)
}

// checkGrowth returns store.ErrGroupFull or store.ErrStateLimit if the group may not grow by more
// bytes, with a new record of the given size.
func (gr *group) checkGrowth(more, record int) error {
	switch {
	case record+len(gr.name)+headerBytes > gr.owner.BatchLimit() || more > 0 && gr.size+more > groupBytesMax:
		return errGroupBytes
	case more > 0 && !gr.owner.MayGrow(gr.name, more):
		return store.ErrStateLimit
	}
	return nil
}

// Status implements store.Members.
func (gr *group) Status() store.Status {
	return store.Status{
		Type: store.TypeConsumer, ProtocolType: store.ConsumerProtocolType, State: gr.state(), Members: len(gr.members), Since: gr.since,
	}
}

// Subscription implements store.Members. It is unknown while a regex was never resolved.
func (gr *group) Subscription() store.Subscription {
	for _, r := range gr.regexes {
		if r.size == 0 {
			return nil
		}
	}
	all := make(store.Subscription, len(gr.topics))
	for name := range gr.topics {
		all[name] = struct{}{}
	}
	return all
}

// MayCommit implements store.Members. A commit races with the heartbeat that raises the member
// epoch, so an older epoch is accepted for partitions that the member has held since then
// (KIP-1251).
func (gr *group) MayCommit(_ store.Time, sender store.Membership, offsets []store.Commit) error {
	m, epoch := gr.members[sender.Member], Epoch(sender.Generation)
	switch {
	case m == nil:
		return store.ErrUnknownMember
	case sender.BeforeV9 && !m.isClassic():
		return ErrCommitVersion
	case epoch == m.epoch:
		return nil
	case epoch > m.epoch:
		return m.errEpoch()
	}
	for _, c := range offsets {
		p, ok := m.assigned.find(c.Partition)
		if !ok {
			p, ok = m.revoking.find(c.Partition)
		}
		if !ok || p.topic.Value().ID != c.TopicID || epoch < p.since {
			return m.errEpoch()
		}
	}
	return nil
}

// MayFetch implements store.Members.
func (gr *group) MayFetch(sender store.Membership) error {
	switch m := gr.members[sender.Member]; {
	case m == nil:
		return store.ErrUnknownMember
	case Epoch(sender.Generation) != m.epoch:
		return m.errEpoch()
	}
	return nil
}

// errEpoch returns the error for a commit or fetch with a wrong epoch, in the member's protocol.
func (m *member) errEpoch() error {
	if m.isClassic() {
		return store.ErrIllegalGeneration
	}
	return ErrStaleEpoch
}

// Restamp implements store.Members.
func (gr *group) Restamp(since store.Instant) {
	gr.since = since
	gr.writeHeader()
}

// Drop implements store.Members.
func (gr *group) Drop() {
	gr.write(key{kind: headerKind}, nil, &gr.headerSize)
	gr.detach()
}

// LiveRecords implements store.Members.
func (gr *group) LiveRecords(record func(store.Record)) {
	live := func(k key, size int, value func() []byte) {
		if size > 0 {
			record(store.Record{Key: k.encode(gr.name), Value: value()})
		}
	}
	live(key{kind: headerKind}, gr.headerSize, gr.header.value)
	for _, m := range gr.sortedMembers() {
		live(m.key(profileKind), m.profileSize, m.profile.value)
		live(m.key(progressKind), m.progressSize, m.progress.value)
		live(m.key(targetKind), m.targetSize, m.target.value)
	}
	for _, pattern := range slices.Sorted(maps.Keys(gr.regexes)) {
		r := gr.regexes[pattern]
		live(regexKey(pattern), r.size, r.value)
	}
}

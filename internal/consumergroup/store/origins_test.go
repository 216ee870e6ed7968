package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// oneTopic is a Catalog with the topic "t".
type oneTopic struct {
	id         [16]byte
	partitions int32
	mirror     bool
	promoted   bool
}

func (c oneTopic) ByName(name string) (id [16]byte, partitions int32) {
	if name != "t" {
		return id, 0
	}
	return c.id, c.partitions
}

func (c oneTopic) IsMirror(string) bool   { return c.mirror }
func (c oneTopic) IsPromoted(string) bool { return c.promoted }

// subscriber stands for members that subscribe to "t".
type subscriber struct{ noMembers }

func (subscriber) Subscription() Subscription { return Subscription{"t": {}} }

// originTest is a Store with its log. Its wall clock equals its monotonic one.
type originTest struct {
	*testing.T
	*Store
	now   Time
	topic oneTopic
	log   []Record
	// members, if not nil, are those of the group after each load.
	members Members
}

const originRetention = 1000

func newOriginTest(t *testing.T, partitions int32) *originTest {
	o := &originTest{T: t, now: 10_000, topic: oneTopic{id: [16]byte{8}, partitions: partitions}}
	o.Store = o.load(nil)
	return o
}

func (o *originTest) load(log []Record) *Store {
	s := New(Settings{OffsetsRetention: originRetention}, func() Timestamp { return Timestamp(o.now) })
	for _, r := range log {
		if err := s.Replay(r); err != nil {
			o.Fatal(err)
		}
	}
	if o.members != nil {
		s.Attach("g", o.members)
	}
	s.FinishReplay(o.now)
	s.SetCatalog(o.topic, true)
	return s
}

func (o *originTest) resize(partitions int32) {
	o.topic.partitions = partitions
	o.SetCatalog(o.topic, true)
}

func (o *originTest) subscribe(members Members) {
	o.members = members
	o.Attach("g", members)
	o.NoteSubscription("g")
}

// replace gives the name to another topic, or to none.
func (o *originTest) replace(topic oneTopic) {
	o.topic = topic
	o.SetCatalog(topic, true)
}

func (o *originTest) commit(index int32, offset int64) {
	o.Helper()
	c := Commit{Partition: Partition{"t", index}, Offset: Offset{TopicID: o.topic.id, Offset: offset}}
	if err := o.Commit(o.now, Membership{Group: "g", Generation: -1}, []Commit{c})[0]; err != nil {
		o.Fatal(err)
	}
}

func (o *originTest) deleteOffset(index int32) {
	o.Helper()
	if rows, err := o.DeleteOffsets("g", []Partition{{"t", index}}); err != nil || rows[0] != nil {
		o.Fatal(rows, err)
	}
}

func (o *originTest) expire(unlimited bool) {
	o.Expire(o.now, Horizon{Now: Timestamp(o.now), Cutoff: Timestamp(o.now - originRetention), Unlimited: unlimited})
}

func offsetsIn(s *Store) string {
	var words []string
	for _, c := range s.Committed("g", nil) {
		words = append(words, fmt.Sprintf("%d@%d", c.Index, c.Offset.Offset))
	}
	return strings.Join(words, " ")
}

// want checks the group's offsets in memory, after a replay, and after a rewrite of the log.
func (o *originTest) want(offsets string) {
	o.Helper()
	o.log = append(o.log, o.TakeRecords()...)

	var live []Record
	o.LiveRecords("", func(r Record) bool {
		live = append(live, r)
		return true
	})

	for name, s := range map[string]*Store{"memory": o.Store, "replay": o.load(o.log), "rewrite": o.load(live)} {
		if got := offsetsIn(s); got != offsets || s.StateBytes() != o.StateBytes() {
			o.Fatalf("%s: offsets = %q in %d bytes, want %q in %d", name, got, s.StateBytes(), offsets, o.StateBytes())
		}
	}
}

func (o *originTest) wantNothingLeft() {
	o.Helper()
	if o.want(""); o.Len() != 0 || o.StateBytes() != 0 || len(o.Topics()) != 0 {
		o.Fatalf("%d groups, %d bytes and the topics %v are left", o.Len(), o.StateBytes(), o.Topics())
	}
}

func TestOnlyAddedPartitionsStartAtZero(t *testing.T) {
	o := newOriginTest(t, 2)
	o.commit(0, 7)
	o.want("0@7")

	o.resize(4)
	o.want("0@7 2@0 3@0")
	o.commit(3, 5)
	o.want("0@7 2@0 3@5")
	if got := o.Stable("g", []Partition{{"t", 1}, {"t", 2}}); got[0].Offset != nil || got[1].Offset == nil {
		t.Errorf("partitions 1 and 2 = %+v, want an offset only in the added one", got)
	}

	// No crash may leave a commit without its origin.
	for n := range o.log {
		if got := offsetsIn(o.load(o.log[:n+1])); !strings.Contains(got, "2@0") {
			t.Errorf("after %d records: offsets = %q, want 0 in partition 2", n+1, got)
		}
	}

	if err := o.Delete("g"); err != nil {
		t.Fatal(err)
	}
	o.wantNothingLeft()
}

func TestSubscriptionWaitsForThePromotionOfAMirror(t *testing.T) {
	o := newOriginTest(t, 2)
	o.replace(oneTopic{})
	o.subscribe(subscriber{})

	o.replace(oneTopic{id: [16]byte{8}, partitions: 1, mirror: true})
	o.want("")
	o.NoteSubscription("g")

	o.replace(oneTopic{id: [16]byte{8}, partitions: 2, promoted: true})
	o.resize(3)
	o.want("2@0")
}

func TestTopicThatIsCreatedAfterTheSubscriptionStartsAtZero(t *testing.T) {
	o := newOriginTest(t, 2)
	created := o.topic
	o.replace(oneTopic{})
	o.subscribe(subscriber{})
	if o.want(""); len(o.Topics()) != 0 {
		t.Errorf("the sweep would look for the topics %v", o.Topics())
	}

	o.replace(created)
	o.want("0@0 1@0")
	o.NoteSubscription("g")
	o.want("0@0 1@0")
	o.commit(1, 4)
	o.want("0@0 1@4")
}

func TestRecreatedTopicStartsAtZero(t *testing.T) {
	for _, sweep := range []string{"never", "while it is missing", "after its creation", "after a commit"} {
		t.Run(sweep, func(t *testing.T) {
			o := newOriginTest(t, 2)
			o.subscribe(subscriber{})
			o.commit(0, 7)
			deleted := o.Topics()
			sweepIf := func(when string) {
				if when == sweep {
					o.DeleteTopicOffsets(deleted)
				}
			}

			o.replace(oneTopic{})
			sweepIf("while it is missing")
			o.replace(oneTopic{id: [16]byte{9}, partitions: 2})
			sweepIf("after its creation")
			o.want("0@0 1@0")

			o.commit(1, 3)
			sweepIf("after a commit")
			o.want("0@0 1@3")
		})
	}
}

// manyNames stands for members that subscribe to more missing topics than a group may remember.
type manyNames struct{ noMembers }

func (manyNames) Subscription() Subscription {
	all := Subscription{strings.Repeat("a", topicNameMax+1): {}, "t": {}}
	for i := range 2 * missingOriginsMax {
		all[fmt.Sprint("missing", i)] = struct{}{}
	}
	return all
}

func TestOriginsInMissingTopicsAreLimited(t *testing.T) {
	o := newOriginTest(t, 1)
	o.subscribe(manyNames{})
	o.NoteSubscription("g")
	if got := len(o.TakeRecords()); got != missingOriginsMax+1 {
		t.Errorf("%d origins were written, want the limit and that of t", got)
	}

	o.DeleteTopicOffsets(o.Topics())
	if got := len(o.groups["g"].origins); got != missingOriginsMax {
		t.Errorf("%d origins after the deletion of t, want %d", got, missingOriginsMax)
	}
}

func TestStartIsCommittedOnlyWhereMembersLackAnOffset(t *testing.T) {
	o := newOriginTest(t, 2)
	commitStarts := func() {
		var starts []Commit
		for index := range int32(2) {
			starts = append(starts, Commit{Partition: Partition{"t", index}, Offset: Offset{TopicID: o.topic.id, Offset: 3}})
		}
		o.CommitStarts(o.now, "g", starts)
	}

	commitStarts()
	o.wantNothingLeft()
	o.commit(0, 7)
	commitStarts()
	o.want("0@7")

	o.subscribe(subscriber{})
	o.SetCatalog(o.topic, false)
	commitStarts()
	o.replace(oneTopic{id: o.topic.id, partitions: 2, mirror: true})
	commitStarts()
	o.want("0@7")

	o.replace(oneTopic{id: o.topic.id, partitions: 2, promoted: true})
	commitStarts()
	o.want("0@7 1@3")
}

func TestDeletedOffsetOfAnAddedPartitionDoesNotBecomeZero(t *testing.T) {
	o := newOriginTest(t, 1)
	o.commit(0, 7)
	o.resize(4)
	o.commit(2, 9)
	o.want("0@7 1@0 2@9 3@0")

	before := len(o.log)
	o.deleteOffset(2)
	o.want("0@7 1@0 3@0")
	for n := before; n < len(o.log); n++ {
		if got := offsetsIn(o.load(o.log[:n])); got != "0@7 1@0 2@9 3@0" {
			t.Errorf("after a crash at record %d: offsets = %q, want them unchanged", n, got)
		}
	}

	o.deleteOffset(0)
	o.deleteOffset(1)
	o.want("3@0")
	o.deleteOffset(3)
	o.wantNothingLeft()
}

func TestOriginExpiresWithTheLastOffset(t *testing.T) {
	o := newOriginTest(t, 1)
	o.commit(0, 7)
	o.resize(3)
	o.commit(1, 9)

	o.now += originRetention
	o.expire(true)
	o.want("0@7 1@9 2@0")

	o.commit(0, 8)
	o.expire(false)
	o.want("0@8 2@0")

	o.now += originRetention
	o.expire(false)
	o.wantNothingLeft()
}

func TestOriginOfAGroupThatOnlyCommitsGoesWithItsTopic(t *testing.T) {
	o := newOriginTest(t, 1)
	o.commit(0, 7)
	deleted := o.Topics()

	o.topic.id = [16]byte{9}
	o.resize(3)
	o.DeleteTopicOffsets(deleted)
	o.wantNothingLeft()
}

func TestAdoptionLowersAnOriginToARestoredTopic(t *testing.T) {
	o := newOriginTest(t, 3)
	o.commit(0, 7)

	o.resize(2)
	o.AdoptGroups("", 10)
	o.resize(3)
	o.want("0@7 2@0")
}

// A group must get past the lost start of an added partition, as if it had committed 0 there.
func TestClampMovesTheStartOfAnAddedPartition(t *testing.T) {
	o := newOriginTest(t, 2)
	o.commit(0, 7)
	o.resize(3)
	o.want("0@7 2@0")

	if got := o.offsetsAfterLossBelow(5); got != "0@7 2@5" {
		t.Errorf("offsets = %q, want 0@7 2@5", got)
	}
}

func TestClampMovesTheStartOfATopicThatWasCreatedLater(t *testing.T) {
	o := newOriginTest(t, 3)
	created := o.topic
	o.replace(oneTopic{})
	o.subscribe(subscriber{})
	o.replace(created)
	o.want("0@0 1@0 2@0")

	if got := o.offsetsAfterLossBelow(5); got != "0@5 1@5 2@5" {
		t.Errorf("offsets = %q, want 5 in each partition", got)
	}
}

// offsetsAfterLossBelow gives up the first records of three partitions, as accept-loss does.
func (o *originTest) offsetsAfterLossBelow(offset int64) string {
	commits := NewCommitSet(func(Partition) ([16]byte, bool) { return o.topic.id, true })
	for _, r := range o.log {
		commits.Replay(r)
	}
	commits.IncludeAdded(slices.Values([]Partition{{"t", 0}, {"t", 1}, {"t", 2}}))
	for _, p := range commits.Partitions() {
		for _, clamp := range commits.Of(p).Clamp(0, offset, 10) {
			o.log = append(o.log, clamp.Record)
		}
	}
	return offsetsIn(o.load(o.log))
}

func TestCorruptOriginIsRejected(t *testing.T) {
	o := newOriginTest(t, 1)
	r := origin{topic: o.topic.id, partitions: 1}.record("g", "t")
	for n := range len(r.Value) {
		if o.Replay(Record{Key: r.Key, Value: r.Value[:n]}) == nil {
			t.Errorf("a value of %d bytes was accepted", n)
		}
	}
	for n := range len(r.Key) {
		if o.Replay(Record{Key: r.Key[:n], Value: r.Value}) == nil {
			t.Errorf("a key of %d bytes was accepted", n)
		}
	}
	o.wantNothingLeft()
}

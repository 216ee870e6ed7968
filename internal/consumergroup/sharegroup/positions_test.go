package sharegroup

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

func TestFirstJoinForASubscriberIsStored(t *testing.T) {
	s := newShard(t)
	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	if p := s.must(s.join("u", 0, 5)); p.Exists() {
		t.Errorf("position in a topic without a subscriber = %+v, want none", p)
	}

	first, other := s.must(s.join("t", 0, 5)), s.must(s.join("t", 1, 6))
	if first.Start != 5 || other.Start != 6 || !first.Exists() || first.ID == other.ID {
		t.Errorf("positions = %+v and %+v, want the proposed offsets with different IDs", first, other)
	}

	s.beat("a", LeaveEpoch)
	s.failOver()
	if again := s.must(s.join("t", 0, 9)); again != first {
		t.Errorf("second join = %+v, want %+v", again, first)
	}
}

func TestAddedPartitionsStartAtZero(t *testing.T) {
	s := newShard(t)
	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	s.must(s.join("t", 0, 5))
	s.growTopic("t")
	s.failOver()
	if added, old := s.must(s.join("t", 2, 7)), s.must(s.join("t", 1, 7)); added.Start != 0 || old.Start != 7 {
		t.Errorf("start offsets = %d and %d, want 0 in the added partition and 7 in the other", added.Start, old.Start)
	}

	// A new topic of that name inherits no position, and is newer than the group.
	s.createTopic("t", 4)
	if old, p := s.stored("t", 0), s.must(s.join("t", 3, 8)); old.Exists() || p.Start != 0 || s.positionCount() != 1 {
		t.Errorf("positions in the new topic = %+v and %+v, want none and offset 0", old, p)
	}
}

// The partition may have delivered records since the first reset without having reported that.
func TestSecondResetToTheSameOffsetTakesEffect(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 3), nil)
	first := s.stored("t", 0)
	s.wantErr(s.alter("t", 0, 3), nil)

	got := s.must(s.report("t", 0, share.Position{ID: first.ID, Start: 50}))
	if got.ID == first.ID || got.Start != 3 {
		t.Errorf("position after a report about the first reset = %+v, want offset 3 with a new ID", got)
	}
}

func TestStaleReportBringsNothingBack(t *testing.T) {
	for name, remove := range map[string]func(*shard) error{
		"delete offsets": func(s *shard) error { return s.deleteOffsets("t") },
		"delete group":   func(s *shard) error { return s.store.Delete("g") },
		"alter to -1":    func(s *shard) error { return s.alter("t", 0, NoOffset) },
	} {
		s := newShard(t)
		s.wantErr(s.alter("t", 0, 3), nil)
		old := s.stored("t", 0)
		s.wantErr(remove(s), nil)
		s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
		s.flush()

		if got := s.must(s.report("t", 0, old)); got != (share.Position{}) || s.flush() > 0 {
			t.Errorf("%s: report = %+v, want none and no record", name, got)
		}
		current := s.must(s.join("t", 0, 20))
		if got := s.must(s.report("t", 0, old)); got != current {
			t.Errorf("%s: report after a new join = %+v, want %+v", name, got, current)
		}
	}
}

// park reports whether partition 0 of t may drop the state that has a position.
func (s *shard) park(p share.Position) bool {
	s.t.Helper()
	r, err := s.Report(s.now, "t", share.Report{Group: "g", Topic: s.topics.byName["t"].ID, Position: p, Park: true})
	s.wantErr(err, nil)
	return r.Parked
}

func TestOnlyAnEmptyGroupParks(t *testing.T) {
	s := newShard(t)
	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	p := s.must(s.join("t", 0, 5))
	p.Start = 9
	if s.park(p) || s.stored("t", 0) != p {
		t.Errorf("with a member: position = %+v, want %+v and not parked", s.stored("t", 0), p)
	}

	// A member of other topics needs no place in this one.
	s.want(s.beat("a", JoinEpoch, "u"), "1 partition of u")
	s.SetWriteError(store.ErrStateLimit)
	if s.park(p) {
		t.Error("parked without a record")
	}
	s.SetWriteError(nil)
	if s.park(share.Position{ID: share.StateID{99}, Start: 9}) || !s.park(p) {
		t.Error("want only the position with the stored state ID parked")
	}

	s.want(s.beat("b", JoinEpoch, "t"), "2 partitions of t")
	if s.park(p) {
		t.Error("parked again although a member has joined")
	}
}

// A deposed leader's call, or one that has timed out, can arrive after the partition has dropped its
// state. The group would then get accepted records again.
func TestLateCallDoesNotLowerAParkedPosition(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 500), nil) // beyond the log's end
	parked := share.Position{ID: s.stored("t", 0).ID, Start: 9}
	late := share.Position{ID: parked.ID, Start: 4}
	if !s.park(parked) {
		t.Fatal("the group was not parked")
	}

	s.failOver()
	if got := s.must(s.report("t", 0, late)); got != parked || s.park(late) || s.must(s.join("t", 0, 20)) != parked {
		t.Errorf("position after late calls = %+v, want %+v", s.stored("t", 0), parked)
	}

	resumed := share.Position{ID: parked.ID, Start: 12}
	if got := s.must(s.report("t", 0, resumed)); got != resumed {
		t.Errorf("position after the group has resumed = %+v, want %+v", got, resumed)
	}
	s.wantErr(s.alter("t", 0, 1), nil)
	if got := s.stored("t", 0); got.Start != 1 {
		t.Errorf("position after a reset = %+v, want offset 1", got)
	}
}

func TestDoubtIsAnErrorAndNeverNone(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 3), nil)
	deleted := s.topics.byName["t"].ID
	s.createTopic("t", 2)
	s.wantErr(s.alter("t", 0, 4), nil)

	_, err := s.Join(s.now, "t", share.Join{Group: "g", Topic: deleted})
	s.wantErr(err, ErrUnknownTopic)
	for _, index := range []int32{-1, 2} {
		_, err = s.report("t", index, share.Position{})
		s.wantErr(err, ErrUnknownTopic)
		s.wantErr(s.alter("t", index, 0), ErrUnknownTopic)
	}

	s.SetTopics(nil)
	_, err = s.join("u", 0, 0)
	s.wantErr(err, ErrNoTopics)
	_, err = s.report("u", 0, share.Position{})
	s.wantErr(err, ErrNoTopics)
	s.wantErr(s.alter("t", 0, 0), ErrNoTopics)
}

func TestGroupExpiresOnlyWithoutPositions(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 3), nil)
	s.wantErr(s.alter("u", 0, 4), nil)
	s.expireAfter(10 * retention)
	if n := s.positionCount(); n != 2 {
		t.Fatalf("%d positions are left, want 2", n)
	}

	s.store.DeleteTopicOffsets(s.store.Topics())
	s.expireAfter(10 * retention)
	s.flush()
	if s.store.StateBytes() != 0 || s.successor(s.log).store.Len() != 0 {
		t.Errorf("after the topics were deleted, the state is %s", s.state())
	}
}

// model is what the group g must be like, with the rules spelled out a second time.
type model struct {
	*shard
	rng        *rand.Rand
	exists     bool
	members    map[string]*modelMember
	positions  map[store.Partition]share.Position
	firstCount map[string]int32 // partitions when the group began to read, by topic
	known      []share.Position // all that were ever returned
}

// modelMember is what a client knows.
type modelMember struct {
	topic      string
	epoch      Epoch
	assignment string
	seen       store.Time
}

func (m *model) heartbeat(topic string) {
	id := fmt.Sprint("m", m.rng.IntN(4))
	c := m.members[id]
	switch {
	case c == nil && len(m.members) == m.maxSize:
		m.wantErr(m.beat(id, JoinEpoch, topic).Err, store.ErrGroupFull)
		return
	case c == nil:
		a := m.beat(id, JoinEpoch, topic)
		m.wantErr(a.Err, nil)
		m.members[id], m.exists = &modelMember{topic, a.Epoch, fmt.Sprint(a.Assignment), m.now}, true
		m.begin(topic)
		return
	case m.rng.IntN(2) == 0:
		m.wantErr(m.beat(id, LeaveEpoch).Err, nil)
		delete(m.members, id)
		return
	}

	var topics []string
	if m.rng.IntN(4) == 0 {
		c.topic, topics = topic, []string{topic}
		m.begin(topic)
	}
	a := m.beat(id, c.epoch, topics...)
	m.wantErr(a.Err, nil)
	c.seen = m.now
	if m.rng.IntN(4) == 0 { // the response is lost
		return
	}

	c.epoch = a.Epoch
	if a.Assignment != nil {
		c.assignment = fmt.Sprint(a.Assignment)
	}
	if want := fmt.Sprint([]Topic{m.topics.byName[c.topic]}); c.assignment != want {
		m.t.Fatalf("%s has %s, want %s", id, c.assignment, want)
	}
}

// begin notes that the group reads a topic.
func (m *model) begin(topic string) {
	if _, reads := m.firstCount[topic]; !reads {
		m.firstCount[topic] = m.topics.byName[topic].Partitions
	}
}

// put notes a position with a state ID that was just drawn.
func (m *model) put(at store.Partition, start batch.Offset, isJoin bool) {
	m.begin(at.Topic)
	if isJoin && at.Index >= m.firstCount[at.Topic] {
		start = 0
	}

	p := share.Position{ID: share.StateID{byte(*m.stateIDs), byte(*m.stateIDs >> 8)}, Start: start}
	for _, old := range m.known {
		if old.ID == p.ID {
			m.t.Fatalf("%v did not get a new state ID", at)
		}
	}
	m.positions[at], m.known, m.exists = p, append(m.known, p), true
}

func (m *model) forget(topic string) {
	delete(m.firstCount, topic)
	maps.DeleteFunc(m.positions, func(at store.Partition, _ share.Position) bool { return at.Topic == topic })
}

// operated checks the result of an operator's request, and reports whether it has succeeded.
func (m *model) operated(err error, creates bool) bool {
	switch {
	case len(m.members) > 0:
		m.wantErr(err, store.ErrNonEmptyGroup)
	case !m.exists && !creates:
		m.wantErr(err, store.ErrGroupNotFound)
	case !errors.Is(err, ErrNoOffsets):
		m.wantErr(err, nil)
	}
	return err == nil
}

func (m *model) serveLeader(at store.Partition, offset batch.Offset) {
	p, stored := m.positions[at]
	if m.rng.IntN(2) == 0 {
		m.must(m.join(at.Topic, at.Index, offset))
		for _, c := range m.members {
			if c.topic == at.Topic && !m.positions[at].Exists() {
				m.put(at, offset, true)
			}
		}
		return
	}

	reported := share.Position{ID: p.ID, Start: offset}
	if len(m.known) > 0 && m.rng.IntN(2) == 0 {
		reported.ID = m.known[m.rng.IntN(len(m.known))].ID
	}
	m.must(m.report(at.Topic, at.Index, reported))
	if stored && reported.ID == p.ID {
		m.positions[at] = reported
	}
}

func (m *model) step() {
	topic := []string{"t", "u"}[m.rng.IntN(2)]
	at := store.Partition{Topic: topic, Index: m.rng.Int32N(m.topics.byName[topic].Partitions)}
	offset := batch.Offset(m.rng.IntN(100))

	switch n := m.rng.IntN(25); {
	case n < 6:
		m.heartbeat(topic)
	case n < 14:
		m.serveLeader(at, offset)
	case n < 16:
		if m.operated(m.alter(topic, at.Index, int64(offset)), true) {
			m.put(at, offset, false)
		}
	case n == 16:
		if m.operated(m.deleteOffsets(topic), false) {
			m.forget(topic)
		}
	case n == 17:
		if m.operated(m.store.Delete("g"), false) {
			m.exists = false
			clear(m.positions)
			clear(m.firstCount)
		}
	case n == 18:
		m.growTopic(topic)
	case n == 19:
		m.recreate(topic)
	case n == 20:
		m.failOver()
		for _, c := range m.members {
			c.seen = m.now
		}
	case n == 21:
		m.sweep()
	default:
		m.pass(sessionTimeout / 2)
		maps.DeleteFunc(m.members, func(_ string, c *modelMember) bool { return m.now-c.seen >= sessionTimeout })
	}
}

func (m *model) recreate(topic string) {
	m.deleteTopic(topic)
	if m.rng.IntN(2) == 0 {
		m.sweep()
	}
	m.createTopic(topic, 1+m.rng.Int32N(3))

	_, read := m.firstCount[topic]
	m.forget(topic)
	if read {
		m.firstCount[topic] = 0
	}
}

func (m *model) check() {
	for name, topic := range m.topics.byName {
		for index := range topic.Partitions {
			if got, want := m.stored(name, index), m.positions[store.Partition{Topic: name, Index: index}]; got != want {
				m.t.Fatalf("position in %s/%d = %+v, want %+v", name, index, got, want)
			}
		}
	}
	if members, _ := m.store.Count("g"); members != len(m.members) || m.store.Has("g") != m.exists {
		m.t.Fatalf("groups = %+v, want %d members", m.store.List(), len(m.members))
	}
}

// checkLog checks that the log restores the state, also if a rewrite has cut off its start, and that
// a crash can leave any prefix of the latest records.
func (m *model) checkLog() {
	before := len(m.log)
	m.flush()
	for cut := before; cut < len(m.log); cut++ {
		if repairs := m.successor(m.log[:cut]).flush(); repairs > 0 {
			m.t.Fatalf("the first %d records need %d repairs", cut, repairs)
		}
	}

	rewritten := append(m.log[m.rng.IntN(len(m.log)+1):len(m.log):len(m.log)], m.liveRecords()...)
	for _, log := range [][]store.Record{m.log, rewritten} {
		if got, want := m.successor(log).state(), m.state(); got != want {
			m.t.Fatalf("state after a replay:\n%swant:\n%s", got, want)
		}
	}
}

func TestGroupMatchesAModel(t *testing.T) {
	for seed := range uint64(testsize.Pick(12, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &model{
				shard: newShard(t), rng: rand.New(rand.NewPCG(seed, 0)), members: map[string]*modelMember{},
				positions: map[store.Partition]share.Position{}, firstCount: map[string]int32{},
			}
			for range 120 {
				m.step()
				m.check()
				m.checkLog()
			}
		})
	}
}

package sharegroup

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

func TestCheckRejectsInvalidHeartbeats(t *testing.T) {
	long := strings.Repeat("x", store.NameMax+1)
	for name, change := range map[string]func(*Heartbeat){
		"no group":           func(h *Heartbeat) { h.Group = " " },
		"no member":          func(h *Heartbeat) { h.Member = "" },
		"long member":        func(h *Heartbeat) { h.Member = long[:memberIDMax+1] },
		"empty rack":         func(h *Heartbeat) { h.Rack = new("") },
		"long rack":          func(h *Heartbeat) { h.Rack = &long },
		"long group":         func(h *Heartbeat) { h.Group = long },
		"long client":        func(h *Heartbeat) { h.ClientID = long },
		"static leave":       func(h *Heartbeat) { h.Epoch = -2 },
		"null topics":        func(h *Heartbeat) { h.Topics = nil },
		"no topics":          func(h *Heartbeat) { h.Topics = []string{} },
		"large subscription": func(h *Heartbeat) { h.Topics = slices.Repeat([]string{long}, 64) },
	} {
		h := Heartbeat{Group: "g", Member: long[:memberIDMax], Topics: []string{"t"}}
		if _, err := Check(h); err != nil {
			t.Fatal(err)
		}
		change(&h)
		if _, err := Check(h); !errors.Is(err, ErrInvalidRequest) {
			t.Errorf("%s: error = %v, want ErrInvalidRequest", name, err)
		}
	}
}

func TestEveryMemberGetsAllPartitionsOfItsTopics(t *testing.T) {
	s := newShard(t)
	a := s.want(s.beat("a", JoinEpoch, "u", "t", "missing", "t"), "2 partitions of t, 1 partition of u")
	b := s.want(s.beat("b", JoinEpoch, "t"), "2 partitions of t")

	// Neither another member nor an unrelated topic costs a record.
	s.flush()
	s.createTopic("other", 1)
	s.want(s.beat("a", a), noAssignment)
	s.want(s.beat("a", a, "missing", "t", "u"), "2 partitions of t, 1 partition of u")
	if n := s.flush(); n != 0 {
		t.Errorf("unchanged heartbeats wrote %d records", n)
	}

	s.createTopic("missing", 3)
	a = s.want(s.beat("a", a), "3 partitions of missing, 2 partitions of t, 1 partition of u")
	s.growTopic("t")
	b = s.want(s.beat("b", b), "3 partitions of t")
	s.createTopic("t", 3)
	b = s.want(s.beat("b", b), "3 partitions of t")
	s.setTopic(Topic{Name: "t"})
	s.want(s.beat("b", b), emptyAssignment)
	s.want(s.beat("a", a, []string{}...), emptyAssignment)
}

func TestLostResponsesAreRepeatedAndOtherEpochsFenced(t *testing.T) {
	s := newShard(t)
	known := s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")

	// The member misses two responses in a row, and its coordinator changes.
	s.growTopic("t")
	missed := s.want(s.beat("a", known), "3 partitions of t")
	s.growTopic("t")
	s.want(s.beat("a", known), "4 partitions of t")
	s.failOver()
	current := s.want(s.beat("a", known), "4 partitions of t")
	s.want(s.beat("a", current), noAssignment)

	s.wantErr(s.beat("a", missed).Err, ErrFencedEpoch)
	s.wantErr(s.beat("a", current+1).Err, ErrFencedEpoch)
	s.want(s.beat("a", JoinEpoch, "t"), "4 partitions of t")
}

func TestMemberOfAMissingGroupIsToldToJoinAgain(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.beat("a", 5).Err, store.ErrUnknownMember)
	s.wantErr(s.beat("a", LeaveEpoch).Err, store.ErrGroupNotFound)
	if s.flush() > 0 || s.store.Has("g") {
		t.Error("a rejected heartbeat has created the group")
	}

	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	s.wantErr(s.beat("b", 2).Err, store.ErrUnknownMember)
	s.wantErr(s.beat("b", LeaveEpoch).Err, store.ErrUnknownMember)
}

func TestSessionsExpireAndRestartWithTheCoordinator(t *testing.T) {
	s := newShard(t)
	a := s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	b := s.want(s.beat("b", JoinEpoch, "t"), "2 partitions of t")
	s.pass(sessionTimeout - 1)
	s.failOver()

	s.pass(sessionTimeout - 1)
	s.want(s.beat("a", a), noAssignment)
	s.pass(1)
	s.wantErr(s.beat("b", b).Err, store.ErrUnknownMember)
	if events := s.store.TakeEvents(); len(events) != 1 || events[0].Kind != store.ShareMemberTimedOut || events[0].Cause.Member != "b" {
		t.Errorf("events = %+v, want the timeout of b", events)
	}

	if left := s.beat("a", LeaveEpoch); left.Err != nil || left.Epoch != LeaveEpoch {
		t.Errorf("leave = %+v", left)
	}
	want := []store.Listed{{Group: "g", Type: "share", ProtocolType: "share", State: store.Empty}}
	if got := s.store.List(); !slices.Equal(got, want) || s.store.Deadline() != 0 {
		t.Errorf("groups = %+v with the deadline %d, want %+v and no timer", got, s.store.Deadline(), want)
	}
}

func TestMembersStayWhileTopicsAreUnconfirmed(t *testing.T) {
	s := newShard(t)
	a := s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	s.SetTopics(nil)

	s.want(s.beat("a", a), noAssignment)
	s.wantErr(s.beat("b", JoinEpoch, "t").Err, ErrNoTopics)
	for range 3 {
		s.pass(sessionTimeout - 1)
		s.wantErr(s.beat("a", a, "t").Err, ErrNoTopics)
	}

	s.SetTopics(s.topics)
	s.want(s.beat("a", a, "t"), "2 partitions of t")
}

func TestWriteErrorStopsOnlyWhatNeedsARecord(t *testing.T) {
	s := newShard(t)
	a := s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	p := s.must(s.join("t", 0, 4))
	s.flush()
	full := errors.New("disk is full")
	s.SetWriteError(full)

	s.wantErr(s.beat("b", JoinEpoch, "t").Err, full)
	s.wantErr(s.beat("a", a, "u").Err, full)
	_, err := s.join("t", 1, 0)
	s.wantErr(err, full)

	s.growTopic("t")
	s.want(s.beat("a", a), "3 partitions of t")
	later := p
	later.Start++
	if s.must(s.join("t", 0, 9)) != p || s.must(s.report("t", 0, later)) != p || s.flush() > 0 {
		t.Error("the stored position was not returned, or a record was written")
	}

	s.SetWriteError(nil)
	s.want(s.beat("a", s.want(s.beat("a", a), "3 partitions of t")), noAssignment)
}

func TestGroupSizeIsLimited(t *testing.T) {
	s := newShard(t)
	for _, member := range []string{"a", "b", "c"} {
		s.want(s.beat(member, JoinEpoch, "t"), "2 partitions of t")
	}
	s.wantErr(s.beat("d", JoinEpoch, "t").Err, store.ErrGroupFull)

	// A lower limit removes no member.
	s.maxSize = 1
	s.want(s.beat("a", JoinEpoch, "u"), "1 partition of u")
}

func TestMemoryIsLimited(t *testing.T) {
	s := newShard(t)
	s.maxSize = 1000
	var topics []string
	for i := range 60 {
		topics = append(topics, fmt.Sprint(i, strings.Repeat("x", 16<<10)))
	}
	fill := func(group string) error {
		for i := 0; ; i++ {
			if err := s.send(Heartbeat{Group: group, Member: fmt.Sprint(i), Topics: topics}).Err; err != nil {
				return err
			}
			s.store.TakeRecords()
		}
	}

	s.store.SetBatchLimit(512 << 10)
	s.wantErr(fill("g"), store.ErrGroupFull)
	if s.store.Has("g") {
		t.Error("a member whose record exceeds a batch has created the group")
	}

	s.store.SetBatchLimit(store.RecordBytesMax)
	s.wantErr(fill("g"), store.ErrGroupFull)
	s.wantErr(fill("h"), store.ErrGroupFull)
	s.wantErr(fill("i"), store.ErrStateLimit)

	// At the limit, a partition gets an error and is not told that the group has no position.
	s.want(s.beat("0", JoinEpoch, "t"), "2 partitions of t")
	_, err := s.join("t", 0, 0)
	s.wantErr(err, store.ErrStateLimit)
}

// Only the distinct names count toward the memory limits.
func TestCheckKeepsNoRoomForRepeatedTopics(t *testing.T) {
	r, err := Check(Heartbeat{Group: "g", Member: "m", Topics: slices.Repeat([]string{"t"}, 10_000)})
	if topics := r.heartbeat.Topics; err != nil || len(topics) != 1 || cap(topics) > 2 {
		t.Errorf("Check kept %d topics in room for %d, with error %v, want 1 topic and no spare room", len(topics), cap(topics), err)
	}
}

func TestEpochStaysPositive(t *testing.T) {
	s := newShard(t)
	s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	s.groups["g"].epoch = math.MaxInt32
	if epoch := s.want(s.beat("b", JoinEpoch, "t"), "2 partitions of t"); epoch != 1 {
		t.Errorf("epoch = %d, want 1", epoch)
	}
}

func (s *shard) joinClassic() (err error) {
	j := &classic.Join{Group: "g", SessionTimeout: 10_000, ProtocolType: "consumer", Protocols: []classic.Protocol{{Name: "range"}}}
	s.consumers.Join(s.now, j, func(a classic.Joined) { err = a.Err })
	return err
}

func (s *shard) joinConsumer() error {
	r, err := consumer.DefaultSettings().Check(&consumer.Heartbeat{Group: "g", Member: "c", Topics: []string{"t"}, Owned: []consumer.TopicPartitions{}})
	s.wantErr(err, nil)
	return s.consumers.ConsumerHeartbeat(s.now, r).Err
}

func (s *shard) commit() error {
	return s.store.Commit(s.now, store.Membership{Group: "g", Generation: -1}, s.commitOf("t", 0, 1))[0]
}

func (s *shard) commitPending() error {
	t := store.TxnCommit{TransactionalID: "x"}
	return s.store.CommitPending(s.now, store.Membership{Group: "g", Generation: -1}, t, s.commitOf("t", 0, 1))[0]
}

func TestConsumerRequestsCannotTouchAShareGroup(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 7), nil)
	for _, state := range []string{store.Empty, store.Stable} {
		s.flush()
		s.wantErr(s.joinClassic(), classic.ErrInconsistentProtocol)
		s.wantErr(s.consumers.Heartbeat(s.now, store.Membership{Group: "g", Member: "a"}), store.ErrUnknownMember)
		s.wantErr(s.joinConsumer(), store.ErrGroupNotFound)
		s.wantErr(s.commit(), store.ErrGroupNotFound)
		s.wantErr(s.commitPending(), store.ErrGroupNotFound)
		_, err := s.store.DeleteOffsets("g", []store.Partition{{Topic: "t"}})
		s.wantErr(err, store.ErrGroupNotFound)
		_, err = s.consumers.DescribeConsumer("g", s.topics)
		s.wantErr(err, store.ErrGroupNotFound)

		visible := s.consumers.Describe("g") != nil || len(s.store.Stable("g", nil)) > 0 ||
			s.store.Committed("g", []store.Partition{{Topic: "t"}})[0].Offset != nil
		if visible || s.flush() > 0 {
			t.Errorf("%s: the share group was described as a consumer group, or changed", state)
		}
		s.want(s.beat("a", JoinEpoch, "t"), "2 partitions of t")
	}
}

func TestShareRequestsCannotTouchAConsumerGroup(t *testing.T) {
	for _, create := range []func(*shard) error{(*shard).joinClassic, (*shard).joinConsumer, (*shard).commit, (*shard).commitPending} {
		s := newShard(t)
		s.wantErr(create(s), nil)
		s.flush()

		for _, epoch := range []Epoch{JoinEpoch, LeaveEpoch, 1} {
			s.wantErr(s.beat("a", epoch, "t").Err, store.ErrGroupNotFound)
		}
		s.wantErr(s.alter("t", 0, 1), store.ErrGroupNotFound)
		s.wantErr(s.deleteOffsets("t"), store.ErrGroupNotFound)
		_, err := s.Describe("g", s.topics)
		s.wantErr(err, store.ErrGroupNotFound)

		if s.must(s.join("t", 0, 0)).Exists() || len(s.Starts("g", nil, s.topics)) > 0 || s.flush() > 0 {
			t.Error("the consumer group has a position, or was changed")
		}
	}
}

func TestNameCanChangeItsTypeAfterADeletion(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.commit(), nil)
	s.wantErr(s.store.Delete("g"), nil)
	s.wantErr(s.alter("t", 0, 7), nil)
	s.failOver()
	if p := s.stored("t", 0); p.Start != 7 {
		t.Errorf("position = %+v, want offset 7", p)
	}

	s.wantErr(s.store.Delete("g"), nil)
	s.wantErr(s.joinConsumer(), nil)
	s.failOver()
	if !s.consumers.IsConsumerGroup("g") || s.stored("t", 0).Exists() {
		t.Errorf("groups = %+v, want only a consumer group", s.store.List())
	}
}

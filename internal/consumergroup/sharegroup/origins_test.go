package sharegroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// logEnd is what the leaders propose, by share.auto.offset.reset=latest.
const logEnd = 7

// wantStarts has a member subscribe to a topic, and compares the offsets at which its partitions start.
func (s *shard) wantStarts(topic string, want ...batch.Offset) {
	s.t.Helper()
	s.wantErr(s.beat("late", JoinEpoch, topic).Err, nil)

	var got []batch.Offset
	for index := range s.topics.byName[topic].Partitions {
		got = append(got, s.must(s.join(topic, index, logEnd)).Start)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("start offsets in %s = %v, want %v", topic, got, want)
	}
}

// loadWithoutOrigins fails over to a log of cluster version 4, which has no records of origins.
func (s *shard) loadWithoutOrigins() {
	s.flush()
	s.load(slices.DeleteFunc(s.log, func(r store.Record) bool { return r.KeyVersion() == originKind }))
}

func TestTopicThatIsNewerThanTheGroupStartsAtZero(t *testing.T) {
	before := map[string]func(*shard){
		"subscribed to a missing topic": func(s *shard) {
			s.deleteTopic("t")
			s.beat("a", JoinEpoch, "t")
		},
		"subscribed later": func(s *shard) {
			s.deleteTopic("t")
			s.beat("a", s.beat("a", JoinEpoch, "u").Epoch, "t", "u")
		},
		"subscribed to the predecessor": func(s *shard) { s.beat("a", JoinEpoch, "t") },
		"offset in the predecessor":     func(s *shard) { s.wantErr(s.alter("t", 1, 3), nil) },
		"stored subscription without an origin": func(s *shard) {
			s.deleteTopic("t")
			epoch := s.beat("a", JoinEpoch, "t").Epoch
			s.loadWithoutOrigins()
			s.beat("a", epoch)
		},
	}
	events := map[string]func(*shard){
		"nothing":       func(*shard) {},
		"failover":      (*shard).failOver,
		"member leaves": func(s *shard) { s.beat("a", LeaveEpoch) },
		"housekeeping": func(s *shard) {
			s.sweep()
			s.expireAfter(retention / 3)
			s.failOver()
		},
	}

	for state, prepare := range before {
		for first, whileMissing := range events {
			for second, afterCreation := range events {
				t.Run(fmt.Sprint(state, "/", first, "/", second), func(t *testing.T) {
					s := newShard(t)
					prepare(s)
					s.deleteTopic("t")
					whileMissing(s)
					s.createTopic("t", 3)
					afterCreation(s)
					s.wantStarts("t", 0, 0, 0)
				})
			}
		}
	}
}

func TestTopicThatIsOlderThanTheGroupFollowsItsReset(t *testing.T) {
	s := newShard(t)
	s.beat("a", JoinEpoch, "u")
	s.createTopic("t", 2)
	s.beat("a", JoinEpoch, "u", "t")
	s.growTopic("t")
	s.wantStarts("t", logEnd, logEnd, 0)
}

func (s *shard) setMirror(name string, mirror bool) {
	t := s.topics.byName[name]
	t.mirror = mirror
	s.setTopic(t)
}

func TestPromotedMirrorFollowsTheReset(t *testing.T) {
	for state, prepare := range map[string]func(*shard){
		"missing topic": func(s *shard) { s.deleteTopic("t") },
		"earlier topic": func(s *shard) { s.wantErr(s.alter("t", 0, 3), nil) },
		"same mirror":   func(s *shard) { s.setMirror("t", true) },
	} {
		for event, notice := range map[string]func(*shard){
			"heartbeat": func(s *shard) { s.beat("a", s.groups["g"].members["a"].epoch) },
			"sweep":     (*shard).sweep,
		} {
			t.Run(state+"/"+event, func(t *testing.T) {
				s := newShard(t)
				prepare(s)
				s.beat("a", JoinEpoch, "t")
				if !s.topics.IsMirror("t") {
					s.createTopic("t", 2)
					s.setMirror("t", true)
				}
				s.growTopic("t")
				s.wantDescribed(nil, "")
				notice(s)

				s.setMirror("t", false)
				s.failOver()
				s.growTopic("t")
				s.wantStarts("t", logEnd, logEnd, logEnd, 0)
			})
		}
	}
}

// The copier has set a position in partition 0 of a mirror. Partition 1 has none, partition 2 is added
// to the mirror, and partition 3 to the promoted topic.
func TestCopiedGroupStartsAtZeroWhereItHasNoPosition(t *testing.T) {
	before := map[string]func(*shard){
		"new group": func(*shard) {},
		"subscribed to the mirror": func(s *shard) {
			s.beat("a", JoinEpoch, "t")
			s.beat("a", LeaveEpoch)
		},
		"position that the source has removed": func(s *shard) { s.wantErr(s.alter("t", 1, 5), nil) },
	}
	events := map[string]func(*shard){
		"nothing":   func(*shard) {},
		"sweep":     (*shard).sweep,
		"heartbeat": func(s *shard) { s.beat("a", JoinEpoch, "t") },
		"old log":   (*shard).loadWithoutOrigins,
	}

	for state, prepare := range before {
		for event, beforePromotion := range events {
			t.Run(fmt.Sprint(state, "/", event), func(t *testing.T) {
				s := newShard(t)
				s.setMirror("t", true)
				prepare(s)
				s.wantErr(s.alter("t", 0, 3), nil)
				s.wantErr(s.alter("t", 1, NoOffset), nil)
				s.growTopic("t")
				beforePromotion(s)

				s.setMirror("t", false)
				s.failOver()
				s.growTopic("t")
				s.wantStarts("t", 3, 0, 0, 0)
			})
		}
	}
}

func TestGroupWhoseCopiedOffsetsAreDeletedFollowsTheReset(t *testing.T) {
	s := newShard(t)
	s.setMirror("t", true)
	s.wantErr(s.alter("t", 0, 3), nil)
	s.wantErr(s.deleteOffsets("t"), nil)

	s.setMirror("t", false)
	s.wantStarts("t", logEnd, logEnd)
}

func TestDeletedOffsetsInANewTopicFollowTheReset(t *testing.T) {
	for name, test := range map[string]struct {
		remove func(*shard) error
		want   []batch.Offset
	}{
		"delete offsets": {func(s *shard) error { return s.deleteOffsets("new") }, []batch.Offset{logEnd, logEnd}},
		"delete group":   {func(s *shard) error { return s.store.Delete("g") }, []batch.Offset{logEnd, logEnd}},
		"alter to -1":    {func(s *shard) error { return s.alter("new", 0, NoOffset) }, []batch.Offset{logEnd, 0}},
	} {
		for _, joined := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", joined), func(t *testing.T) {
				s := newShard(t)
				s.beat("a", JoinEpoch, "new")
				s.createTopic("new", 2)
				if joined {
					s.must(s.join("new", 0, logEnd))
				}

				s.beat("a", LeaveEpoch)
				s.wantErr(test.remove(s), nil)
				s.failOver()
				s.wantStarts("new", test.want...)
			})
		}
	}
}

func TestOnlyAFirstSubscriptionNeedsConfirmedTopics(t *testing.T) {
	s := newShard(t)
	unconfirmed := func(member string) error {
		r, _ := Check(Heartbeat{Group: "g", Member: member, Topics: []string{"t"}})
		return s.Heartbeat(s.now, r).Err
	}

	s.wantErr(unconfirmed("a"), ErrUnconfirmed)
	if s.flush() > 0 {
		t.Error("the rejected heartbeat has written records")
	}
	s.beat("a", JoinEpoch, "t")
	s.wantErr(unconfirmed("b"), nil)
}

func TestOriginExpiresLongAfterItsTopic(t *testing.T) {
	s := newShard(t)
	s.beat("a", JoinEpoch, "t")
	s.expireAfter(10 * retention)

	// The time counts from the sweep that finds the topic deleted.
	s.deleteTopic("t")
	s.expireAfter(1)
	s.sweep()
	s.expireAfter(retention - 1)
	if !s.store.Has("g") {
		t.Fatal("the group has expired early")
	}

	s.expireAfter(1)
	s.flush()
	if s.store.StateBytes() != 0 || s.successor(s.log).store.Len() != 0 {
		t.Errorf("the state is %s, want none", s.state())
	}
}

func TestOriginsOfAGroupAreLimited(t *testing.T) {
	s := newShard(t)
	topics := []string{strings.Repeat("no topic has such a name", 20)}
	for i := range 20_000 {
		topics = append(topics, fmt.Sprint("topic-", i))
	}

	s.wantErr(s.beat("a", JoinEpoch, topics...).Err, nil)
	gr := s.groups["g"]
	logged := slices.ContainsFunc(s.store.TakeEvents(), func(e store.Event) bool { return e.Kind == store.ShareOriginsFull })
	if _, kept := gr.origins[topics[0]]; kept || len(gr.origins) < 5000 || gr.originBytes > originBytesMax || !logged {
		t.Errorf("%d origins take %d bytes, logged: %v", len(gr.origins), gr.originBytes, logged)
	}
}

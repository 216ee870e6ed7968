package sharegroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	sessionTimeout = 45_000
	retention      = 1_000_000
)

// topicSet implements Topics and consumer.Topics.
type topicSet struct{ byName map[string]Topic }

func (s *topicSet) ByName(name string) ([16]byte, int32) {
	return s.byName[name].ID, s.byName[name].Partitions
}

func (s *topicSet) IsMirror(name string) bool { return s.byName[name].mirror }

func (s *topicSet) Names() []string { return slices.Sorted(maps.Keys(s.byName)) }

// shard has the state machines of one partition of __consumer_offsets, and its log.
type shard struct {
	*Groups
	t           testing.TB
	memory      memlimit.Plan // of the next load
	consumers   *consumer.Groups
	topics      *topicSet
	log         []store.Record
	now         store.Time
	ids         byte // the number of topic IDs so far
	stateIDs    *int // the number of state IDs so far, also of the shard's predecessors
	maxSize     int
	newDefaults settings.ShareDefaults
	earliest    bool // share.auto.offset.reset
}

// newShard returns a shard that has the topics t, with two partitions, and u, with one.
func newShard(t testing.TB) *shard {
	s := &shard{t: t, topics: &topicSet{byName: map[string]Topic{}}, now: 1, stateIDs: new(int), maxSize: 3}
	s.load(nil)
	s.createTopic("t", 2)
	s.createTopic("u", 1)
	return s
}

// load replaces the state by that of a log, and returns the number of records that it has skipped.
func (s *shard) load(log []store.Record) (skipped int) {
	offsets := store.New(store.Settings{OffsetsRetention: retention, Memory: s.memory}, func() store.Timestamp { return store.Timestamp(s.now) })
	memberID := func() string { return "id" }
	classics := classic.New(offsets, classic.Settings{SessionTimeoutMax: sessionTimeout, MaxSize: 10}, memberID)
	s.consumers = consumer.New(classics, consumer.DefaultSettings(), func(string) consumer.Timing { return consumer.DefaultTiming() }, memberID)

	s.Groups = New(offsets, Config{
		Settings: func(string, settings.ShareDefaults) Settings {
			return Settings{MaxSize: s.maxSize, SessionTimeout: sessionTimeout, HeartbeatInterval: 5000, ReadsBacklog: s.earliest}
		},
		NewDefaults: func() settings.ShareDefaults { return s.newDefaults },
		NewID: func() share.StateID {
			*s.stateIDs++
			return share.StateID{byte(*s.stateIDs), byte(*s.stateIDs >> 8)}
		},
	})

	for _, r := range log {
		replay := s.consumers.Replay
		if IsRecord(r) {
			replay = s.Replay
		}
		if replay(r) != nil {
			skipped++
		}
	}
	s.log = slices.Clone(log)
	s.consumers.FinishReplay(s.now)
	s.FinishReplay(s.now)
	s.SetTopics(s.topics)
	return skipped
}

// successor returns another shard that has loaded a log.
func (s *shard) successor(log []store.Record) *shard {
	next := *s
	if skipped := next.load(log); skipped > 0 {
		s.t.Fatalf("the replay has skipped %d records", skipped)
	}
	return &next
}

// flush moves the new records to the log, and returns their number.
func (s *shard) flush() int {
	records := s.store.TakeRecords()
	s.log = append(s.log, records...)
	return len(records)
}

func (s *shard) failOver() {
	s.flush()
	s.load(s.log)
}

func (s *shard) pass(d store.Time) {
	s.now += d
	s.store.Advance(s.now)
}

func (s *shard) setTopic(t Topic) {
	s.topics = &topicSet{byName: maps.Clone(s.topics.byName)}
	s.topics.byName[t.Name] = t
	s.SetTopics(s.topics)
}

// createTopic replaces any topic of that name.
func (s *shard) createTopic(name string, partitions int32) {
	s.ids++
	s.setTopic(Topic{Name: name, ID: [16]byte{s.ids}, Partitions: partitions})
}

func (s *shard) deleteTopic(name string) { s.setTopic(Topic{Name: name}) }

// sweep deletes the positions of deleted topics, as the coordinator does every few minutes.
func (s *shard) sweep() {
	deleted := s.store.Topics()
	maps.DeleteFunc(deleted, func(t store.Topic, _ bool) bool { return s.topics.byName[t.Name].ID == t.ID })
	s.FollowTopics(s.now)
	s.store.DeleteTopicOffsets(deleted)
}

// expireAfter lets time pass, and then runs a round of expiry.
func (s *shard) expireAfter(d store.Time) {
	s.pass(d)
	h := store.Horizon{Now: store.Timestamp(s.now), Cutoff: store.Timestamp(s.now - retention)}
	s.ExpireOrigins(s.now, h)
	s.store.Expire(s.now, h)
}

func (s *shard) positionCount() int {
	_, n := s.store.Count("g")
	return n
}

func (s *shard) growTopic(name string) {
	t := s.topics.byName[name]
	t.Partitions++
	s.setTopic(t)
}

func (s *shard) send(h Heartbeat) Heartbeated {
	r, err := Check(h)
	if err != nil {
		return Heartbeated{Err: err}
	}
	r.Confirmed = true
	return s.Heartbeat(s.now, r)
}

// beat sends a heartbeat in the group g.
func (s *shard) beat(member string, epoch Epoch, topics ...string) Heartbeated {
	return s.send(Heartbeat{Group: "g", Member: member, Epoch: epoch, Topics: topics})
}

func (s *shard) join(topic string, index int32, proposed batch.Offset) (share.Position, error) {
	r, err := s.Join(s.now, topic, share.Join{Group: "g", Topic: s.topics.byName[topic].ID, Partition: index, Proposed: proposed})
	return r.Position, err
}

func (s *shard) report(topic string, index int32, p share.Position) (share.Position, error) {
	r, err := s.Report(s.now, topic, share.Report{Group: "g", Topic: s.topics.byName[topic].ID, Partition: index, Position: p})
	return r.Position, err
}

func (s *shard) commitOf(topic string, index int32, offset int64) []store.Commit {
	return []store.Commit{{
		Partition: store.Partition{Topic: topic, Index: index},
		Offset:    store.Offset{TopicID: s.topics.byName[topic].ID, Offset: offset},
	}}
}

func (s *shard) alter(topic string, index int32, start int64) error {
	rows, err := s.AlterOffsets(s.now, "g", s.commitOf(topic, index, start))
	return errors.Join(append(rows, err)...)
}

func (s *shard) deleteOffsets(topic string) error {
	rows, err := s.DeleteOffsets("g", []string{topic})
	return errors.Join(append(rows, err)...)
}

// must returns a position whose call has succeeded.
func (s *shard) must(p share.Position, err error) share.Position {
	s.t.Helper()
	s.wantErr(err, nil)
	return p
}

func (s *shard) stored(topic string, index int32) share.Position {
	s.t.Helper()
	return s.must(s.report(topic, index, share.Position{}))
}

func (s *shard) wantErr(got, want error) {
	s.t.Helper()
	if !errors.Is(got, want) {
		s.t.Fatalf("error = %v, want %v", got, want)
	}
}

const (
	noAssignment    = "no assignment" // the member keeps the one that it has
	emptyAssignment = ""
)

// want checks the assignment of a response, and returns the member epoch.
func (s *shard) want(a Heartbeated, assignment string) Epoch {
	s.t.Helper()
	if got := format(a.Assignment); a.Err != nil || got != assignment {
		s.t.Fatalf("assignment = %q, %v; want %q", got, a.Err, assignment)
	}
	return a.Epoch
}

func format(assignment []Topic) string {
	if assignment == nil {
		return noAssignment
	}
	var topics []string
	for _, t := range assignment {
		noun := "partitions"
		if t.Partitions == 1 {
			noun = "partition"
		}
		topics = append(topics, fmt.Sprintf("%d %s of %s", t.Partitions, noun, t.Name))
	}
	return strings.Join(topics, ", ")
}

func (s *shard) liveRecords() (records []store.Record) {
	s.store.LiveRecords("", func(r store.Record) bool {
		records = append(records, r)
		return true
	})
	return records
}

// state describes all that a replay must restore.
func (s *shard) state() string {
	text := fmt.Sprintf("%v, %d bytes, %d in memory\n%x\n", s.store.List(), s.store.Bytes(), s.store.StateBytes(), s.liveRecords())
	for _, name := range slices.Sorted(maps.Keys(s.groups)) {
		text += fmt.Sprintln(name, s.groups[name].subscribers, s.groups[name].size, s.groups[name].originBytes)
	}
	return text
}

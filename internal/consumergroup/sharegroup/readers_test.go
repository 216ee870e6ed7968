package sharegroup

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func (s *shard) wantDescribed(partitions []store.Partition, want string) {
	s.t.Helper()
	var rows []string
	for _, c := range s.Starts("g", partitions, s.topics) {
		if c.Offset != nil {
			rows = append(rows, fmt.Sprintf("%s/%d=%d", c.Topic, c.Index, c.Offset.Offset))
		}
	}
	if got := strings.Join(rows, " "); got != want || partitions == nil && len(rows) > s.StartsMax("g", s.topics) {
		s.t.Errorf("starts = %q, of at most %d; want %q", got, s.StartsMax("g", s.topics), want)
	}
}

func TestStartsIncludeThePartitionsThatHaveNotJoined(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 3), nil)
	s.beat("a", JoinEpoch, "u", "new")
	s.growTopic("t")
	s.createTopic("new", 1)
	s.flush()

	s.wantDescribed(nil, "new/0=0 t/0=3 t/2=0")
	s.earliest = true
	s.wantDescribed(nil, "new/0=0 t/0=3 t/1=-1 t/2=0 u/0=-1")
	s.wantDescribed([]store.Partition{{Topic: "t", Index: -1}, {Topic: "t", Index: 2}, {Topic: "t", Index: 3}, {Topic: "u"}}, "t/2=0 u/0=-1")

	s.deleteTopic("new")
	s.createTopic("t", 1)
	s.wantDescribed(nil, "t/0=0 u/0=-1")
	if s.flush() > 0 {
		t.Error("a description has written records")
	}
}

func (s *shard) list(wanted func([16]byte, int32) bool) share.Listing {
	l := s.NewLister(s.Names(), wanted)
	for !l.Done() {
		l.Step(s.topics, 1)
	}
	return l.Listing
}

func TestListerWorksInStepsUntilItHasNoRoom(t *testing.T) {
	s := newShard(t)
	s.createTopic("large", 10_000)
	for group, topic := range map[string]string{"a": "u", "deleted": "u", "full": "large", "later": "t"} {
		rows, err := s.AlterOffsets(s.now, group, s.commitOf(topic, 0, 3))
		s.wantErr(err, nil)
		s.wantErr(rows[0], nil)
	}

	l := s.NewLister(s.Names(), func(topic [16]byte, _ int32) bool {
		if topic == s.topics.byName["t"].ID {
			t.Error("a group was visited after the listing was full")
		}
		return true
	})
	l.Step(s.topics, 2)
	if len(l.Listing.Readers) != 1 || l.Done() {
		t.Fatalf("the first step has listed %d groups, want 1", len(l.Listing.Readers))
	}

	s.wantErr(s.store.Delete("deleted"), nil)
	l.Step(s.topics, 100)
	if got := l.Listing; !l.Done() || len(got.Readers) != 2 || len(got.Readers[1].Partitions)+int(got.Unlisted) != 10_001 {
		t.Errorf("done: %v, with %d readers and %d unlisted", l.Done(), len(got.Readers), got.Unlisted)
	}
}

func TestListHasEveryWantedPartitionOfATopic(t *testing.T) {
	s := newShard(t)
	s.wantErr(s.alter("t", 0, 3), nil)
	s.growTopic("t")
	s.growTopic("t")

	got := s.list(func(_ [16]byte, index int32) bool { return index != 2 })
	want := share.Listing{Readers: []share.Reader{{Group: "g", Topic: s.topics.byName["t"].ID, Partitions: []share.ReadPartition{
		{Index: 0, Position: s.stored("t", 0)}, {Index: 1, Position: share.Position{Start: math.MaxInt64}}, {Index: 3},
	}}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("listing = %+v, want %+v", got, want)
	}
}

func TestListCountsWhatDoesNotFit(t *testing.T) {
	const partitions = 10_000
	s := newShard(t)
	s.createTopic("t", partitions)
	s.wantErr(s.alter("t", 0, 3), nil)
	s.wantErr(s.alter("u", 0, 3), nil)

	l := s.list(func([16]byte, int32) bool { return true })
	listed := len(l.Readers[0].Partitions)
	if len(l.Readers) != 1 || listed < 5000 || listed*share.ReadPartitionBytes > share.ListingBytesMax || listed+int(l.Unlisted) != partitions+1 {
		t.Errorf("%d readers with %d partitions, and %d unlisted", len(l.Readers), listed, l.Unlisted)
	}
}

package store

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// An offset keeps Kafka's value version 4, which has the topic ID. A Lifetime changes none of
// Kafka's fields, and survives Commits.Clamp.
func TestLifetimeIsStoredInTaggedFields(t *testing.T) {
	p := Partition{"t", 1}
	for _, lifetime := range []Lifetime{RetainFor(30 * 86_400_000), CommittedAt(5)} {
		r := offsetRecord("g", p, timedOffset{Offset{TopicID: [16]byte{8}, Offset: 7, Lifetime: lifetime}, Instant{wall: 1000}})
		var v kmsg.OffsetCommitValue
		if err := v.ReadFrom(r.Value); err != nil || v.Version != 4 || v.TopicID != [16]byte{8} || v.Offset != 7 || v.CommitTimestamp != 1000 {
			t.Errorf("value = %+v, %v", v, err)
		}
		commits := NewCommitSet(func(Partition) ([16]byte, bool) { return [16]byte{8}, true })
		g := New(Settings{}, nil)
		commits.Replay(r)
		clear(r.Value)
		if err := g.Replay(commits.Of(p).Clamp(0, 0, 3)[0].Record); err != nil {
			t.Fatal(err)
		}
		if got := g.Committed("g", []Partition{p})[0].Offset; got.Offset != 3 || got.Lifetime != lifetime {
			t.Errorf("clamped offset = %+v, want 3 with %+v", got, lifetime)
		}
	}
}

package sharegroup

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// sampleShard has a header, an origin, a member and a position.
func sampleShard(t testing.TB) *shard {
	s := newShard(t)
	s.want(s.send(Heartbeat{Group: "g", Member: "m", Rack: new("r"), ClientID: "c", ClientHost: "h", Topics: []string{"t"}}), "2 partitions of t")
	s.must(s.join("t", 1, 5))
	s.flush()
	return s
}

func TestStoredBytesNeverChange(t *testing.T) {
	const id = "01000000000000000000000000000000" // of the topic, and of the state
	want := []string{
		"03ee000167=" + "0000" + "00000002",
		"03f0000167000174=" + "0000" + id + "00000002" + "0000000000000001",
		"03ef00016700016d=" + "0000" + "00000002" + "00000000" + "0c59411b0d1393ca" + "0272" + "0263" + "0268" + "020274",
		"000100016700017400000001=" + "0004" + "0000000000000005" + "ffffffff" + "01" + "0000000000000001" +
			"02" + "0010" + id + "924e14" + id + "00000002",
	}
	var got []string
	for _, r := range sampleShard(t).liveRecords() {
		got = append(got, fmt.Sprintf("%x=%x", r.Key, r.Value))
	}
	if !slices.Equal(got, want) {
		t.Errorf("records:\n%q, want\n%q", got, want)
	}
}

func TestGroupKeepsItsDefaultsThroughAReplay(t *testing.T) {
	both := []settings.ShareDefaults{settings.EarlierShareDefaults, settings.CurrentShareDefaults}
	for i, created := range both {
		s := newShard(t)
		s.newDefaults = created
		s.beat("a", JoinEpoch, "t")
		s.flush()

		// A later header must not take the defaults of new groups.
		s.newDefaults = both[1-i]
		s.beat("b", JoinEpoch, "t")
		s.flush()

		for _, log := range [][]store.Record{s.log, s.liveRecords()} {
			next := *s
			next.load(log)
			if got, unused := next.Defaults("g"), next.Defaults("unused"); got != created || unused != s.newDefaults {
				t.Errorf("defaults = %d, and %d for an unused name; want %d and %d", got, unused, created, s.newDefaults)
			}
		}
	}
}

func TestReplaySkipsMalformedRecords(t *testing.T) {
	s := sampleShard(t)
	want := s.state()
	for _, r := range s.liveRecords()[:3] {
		malformed := []store.Record{
			{Key: append(slices.Clone(r.Key), 0), Value: r.Value},
			{Key: r.Key[:len(r.Key)-1]},
			{Key: r.Key, Value: append(slices.Clone(r.Value), 0)},
			{Key: r.Key, Value: append([]byte{0, currentHeaderVersion + 1}, r.Value[2:]...)},
		}

		// The first number must not be negative. In an origin it follows the topic's ID.
		negative := slices.Clone(r.Value)
		negative[map[bool]int{false: 2, true: 18}[r.KeyVersion() == originKind]] = 0xff
		malformed = append(malformed, store.Record{Key: r.Key, Value: negative})

		for size := range len(r.Value) {
			malformed = append(malformed, store.Record{Key: r.Key, Value: r.Value[:size]})
		}

		next := *s
		if skipped := next.load(slices.Concat(s.log, malformed)); skipped != len(malformed) || next.state() != want {
			t.Errorf("skipped %d of %d records, with the state\n%swant\n%s", skipped, len(malformed), next.state(), want)
		}
	}
}

// wantStable checks that the repairs of a replay are complete.
func (s *shard) wantStable() {
	s.t.Helper()
	s.flush()
	next := *s
	next.load(s.log)
	if repairs := next.flush(); repairs > 0 || next.state() != s.state() {
		s.t.Errorf("a second replay wrote %d records, with the state\n%swant\n%s", repairs, next.state(), s.state())
	}
}

func TestPositionsOutliveALostHeader(t *testing.T) {
	s := sampleShard(t)
	next := s.successor(slices.DeleteFunc(slices.Clone(s.log), IsRecord))
	if got, want := next.stored("t", 1), s.stored("t", 1); got != want || len(next.store.Committed("g", nil)) > 0 {
		t.Errorf("position = %+v, want %+v and no committed offset", got, want)
	}
	next.wantStable()
}

// A replay that has skipped the tombstones of a group finds its records beside its successor's.
func TestLeftoversOfAnotherTypeAreDeleted(t *testing.T) {
	shared := sampleShard(t)
	consumers, offsets := newShard(t), newShard(t)
	consumers.wantErr(consumers.joinConsumer(), nil)
	offsets.wantErr(offsets.commit(), nil)
	offsets.wantErr(offsets.commitPending(), nil)

	for winner, other := range map[*shard]*shard{consumers: consumers, shared: offsets} {
		other.flush()
		next := shared.successor(slices.Concat(shared.log, other.log))
		if got, want := fmt.Sprintf("%x", next.liveRecords()), fmt.Sprintf("%x", winner.liveRecords()); got != want {
			t.Errorf("records = %s, want %s", got, want)
		}
		next.wantStable()
	}
}

// Whatever record is accepted leads to a state that can serve, and that its own records restore.
func FuzzReplay(f *testing.F) {
	sample := sampleShard(f)
	for _, r := range sample.log {
		f.Add(r.Key, r.Value)
	}

	f.Fuzz(func(t *testing.T, key, value []byte) {
		if len(value) == 0 {
			value = nil
		}
		s := newShard(t)
		s.load(append(slices.Clone(sample.log), store.Record{Key: key, Value: value}))
		s.wantStable()

		s.beat("m", JoinEpoch, "u")
		s.must(s.join("u", 0, 1))
		s.pass(sessionTimeout)
		s.wantStable()
	})
}

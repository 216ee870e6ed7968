package consumer

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// sampleLog returns a log with every type of record. Member "a" is revoking t/1 for a classic
// member.
func sampleLog() []store.Record {
	s := newSetup()
	s.timing.AssignmentInterval = 0
	g := s.newGroups()
	g.SetTopics((&testTopics{}).with("t", 2))
	h := joining("a", "t")
	h.Instance, h.Rack, h.Regex, h.Assignor, h.ClientID, h.ClientHost = new("i"), new("r"), new("t"), new("range"), "c", "h"
	epoch := s.heartbeat(g, h).Epoch
	finish(g, s.now, g.TakeTasks()[0])
	g.Join(s.now, &classic.Join{
		Group: "g", Member: "b", SessionTimeout: 6000, ProtocolType: "consumer",
		Protocols: []classic.Protocol{{Name: "p", Metadata: subscribing([]string{"t"}, nil)}},
	}, func(classic.Joined) {})
	s.heartbeat(g, Heartbeat{Group: "g", Member: "a", Epoch: epoch, RebalanceTimeout: -1, ClientID: "c", ClientHost: "h"})
	return live(g)
}

// The bytes follow docs/design/formats.md.
func TestRecordFormat(t *testing.T) {
	const topic = "02 00010000000000000000000000000000 0274 02"
	want := []string{
		"03e8 000167 = 0000 00000004 00000004 1bcb21ffa17c5464 0000000000000001",
		"03e9 000167 0000000000000000 = 0000 0261 0269 0272 0263 0268 0672616e6765 0274 00007530 00000000 02 0274 01",
		"03ea 000167 0000000000000000 = 0000 00000002 00000002 00" + topic + "0002" + topic + "0102",
		"03eb 000167 0000000000000000 = 0000" + topic + "0000",
		"03e9 000167 0000000000000001 = 0000 0262 01 01 01 01 01 01 00001770 00001770 02 0274 02 0270 12 000100000001000174ffffffff00000000",
		"03ea 000167 0000000000000001 = 0000 00000004 00000000 01 01 01",
		"03eb 000167 0000000000000001 = 0000" + topic + "0100",
		"03ec 000167 000174 = 0000 02 0274",
	}
	var got []string
	for _, r := range sampleLog() {
		got = append(got, hex.EncodeToString(r.Key)+"="+hex.EncodeToString(r.Value))
	}
	for i := range want {
		want[i] = strings.ReplaceAll(want[i], " ", "")
	}
	if !slices.Equal(got, want) {
		t.Errorf("records:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestReplayRejectsMalformedRecords(t *testing.T) {
	for _, r := range sampleLog() {
		bad := []store.Record{
			{Key: r.Key[:len(r.Key)-1], Value: r.Value},
			{Key: append(slices.Clone(r.Key), 0), Value: r.Value},
			{Key: r.Key, Value: append(slices.Clone(r.Value), 0)},
			{Key: r.Key, Value: append([]byte{0, 1}, r.Value[2:]...)},
		}
		for n := range r.Value {
			bad = append(bad, store.Record{Key: r.Key, Value: r.Value[:n]})
		}
		for _, r := range bad {
			if g := newSetup().newGroups(); g.Replay(r) == nil || len(g.loading) > 0 {
				t.Errorf("Replay accepted %x = %x", r.Key, r.Value)
			}
		}
	}
}

// A skipped record can leave two members with one partition or one ID. The later one must rejoin.
func TestReplayRemovesConflictingMember(t *testing.T) {
	sample := sampleLog()
	for _, i := range []int{1, 2} { // the first member's profile, and its progress
		g, err := newSetup().load(append(slices.Clone(sample), store.Record{Key: sample[i+3].Key, Value: sample[i].Value}))
		if err != nil {
			t.Fatal(err)
		}
		const want = "header -profile1 -progress1 -target1"
		if got := showRecords(g.TakeRecords()); got != want || check(g) != "" || g.groups["g"].state() != Assigning {
			t.Errorf("record %d: wrote %q, state %s, %q; want %q and Assigning", i, got, g.groups["g"].state(), check(g), want)
		}
	}
}

// FuzzReplay adds one record to a valid log. The result must be a consistent state that the log
// defines, and that serves requests.
func FuzzReplay(f *testing.F) {
	sample := sampleLog()
	for _, r := range sample {
		f.Add(r.Key, r.Value)
		f.Add(r.Key, []byte{})
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		if len(value) == 0 {
			value = nil
		}
		s, log := newSetup(), append(slices.Clone(sample), store.Record{Key: key, Value: value})
		g, err := s.load(log)
		if err != nil {
			return
		}
		log = append(log, g.TakeRecords()...)
		again, err := s.load(log)
		if err != nil || !sameState(live(again), live(g)) {
			t.Fatalf("a second replay gave another state: %v", err)
		}
		g.SetTopics((&testTopics{}).with("t", 3))
		for _, member := range []string{"a", "c"} {
			h := joining(member, "t")
			h.Instance = new("i")
			s.heartbeat(g, h)
			for _, task := range g.TakeTasks() {
				finish(g, s.now, task)
			}
		}
		g.Sync(s.now, &classic.Sync{Membership: store.Membership{Group: "g", Member: "b", Generation: 4}}, func(classic.Synced) {})
		for now := s.now; now < 1<<33; now *= 4 {
			g.Advance(now)
			_, _ = g.DescribeConsumer("g", g.topics)
		}
		members, _ := g.Count("g")
		if _, err := s.load(append(log, g.TakeRecords()...)); err != nil || members > 0 {
			t.Fatalf("after all sessions have ended: %d members, replay: %v", members, err)
		}
	})
}

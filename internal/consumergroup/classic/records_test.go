package classic

import (
	"bytes"
	"encoding/hex"
	"maps"
	"math"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Records encoded by Apache Kafka 4.4.0's own classes: group g with two members, one of them
// static, and an offset.
const (
	kafkaOffsetKey = "000100016700066f726465727300000003"
	kafkaGroupKey  = "0002000167"
	kafkaMemberA   = "0003612d31" + "000161" + "00092f31302e302e302e31"
	kafkaMemberB   = "0003692d32" + "000162" + "00092f31302e302e302e32"
	kafkaEmpty     = "00030008636f6e73756d65720000000d000000000000018bcfe5680000000000"
)

var (
	kafkaOffsets = []string{
		"0000000000000000002a00046e6f74650000018bcfe56800",
		"0001000000000000002a00046e6f74650000018bcfe568000000018bcfe56be8",
		"0002000000000000002a00046e6f74650000018bcfe56800",
		"0003000000000000002a0000000700046e6f74650000018bcfe56800",
		"0004000000000000002a00000007056e6f74650000018bcfe568000100100102030405060708090a0b0c0d0e0f10",
	}
	kafkaGroups = []string{
		"00000008636f6e73756d65720000000c000572616e67650003692d3200000002" +
			kafkaMemberA + "0000afc800000006000100000000" + "0000000105" + kafkaMemberB + "00002710000000010900000000",
		"00010008636f6e73756d65720000000c000572616e67650003692d3200000002" +
			kafkaMemberA + "000493e00000afc800000006000100000000" + "0000000105" + kafkaMemberB + "0000ea6000002710000000010900000000",
		"00020008636f6e73756d65720000000c000572616e67650003692d320000018bcfe5680000000002" +
			kafkaMemberA + "000493e00000afc800000006000100000000" + "0000000105" + kafkaMemberB + "0000ea6000002710000000010900000000",
		"00030008636f6e73756d65720000000c000572616e67650003692d320000018bcfe5680000000002" +
			"0003612d31ffff00016100092f31302e302e302e31000493e00000afc8000000060001000000000000000105" +
			"0003692d3200016900016200092f31302e302e302e320000ea6000002710000000010900000000",
		"000409636f6e73756d65720000000c0672616e676504692d320000018bcfe568000304612d310002610a2f31302e302e302e31" +
			"000493e00000afc80700010000000002050004692d32026902620a2f31302e302e302e320000ea60000027100209010000",
	}
)

func unhex(t testing.TB, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func newGroups() *Groups {
	ids := 0
	st := store.New(store.Settings{OffsetMetadataMax: 4096, OffsetsRetention: 7 * 24 * 3600_000}, func() store.Timestamp { return 0 })
	return New(st, Settings{SessionTimeoutMin: 6000, SessionTimeoutMax: 30 * 60_000, MaxSize: math.MaxInt32},
		func() string { ids++; return strconv.Itoa(ids) })
}

// Every version of Kafka's records is read, and written records match Kafka's bytes.
func TestKafkaOffsets(t *testing.T) {
	for version, value := range kafkaOffsets {
		g := newGroups()
		if err := g.Replay(store.Record{Key: unhex(t, kafkaOffsetKey), Value: unhex(t, value)}); err != nil {
			t.Fatalf("version %d: %v", version, err)
		}
		want := store.Offset{Offset: 42, LeaderEpoch: 7, Metadata: "note"}
		if version < 3 {
			want.LeaderEpoch = -1
		}
		if version == 4 {
			want.TopicID = [16]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}
		}
		all := g.Committed("g", []store.Partition{{Topic: "orders", Index: 3}, {Topic: "orders", Index: 4}})
		if all[0].Offset == nil || *all[0].Offset != want || all[1].Offset != nil {
			t.Errorf("version %d: %+v", version, all)
		}
		records := live(g)
		if version == 4 && hex.EncodeToString(records[0].Key)+hex.EncodeToString(records[0].Value) != kafkaOffsetKey+value {
			t.Errorf("wrote %x %x, want Kafka's bytes", records[0].Key, records[0].Value)
		}
		if err := g.Replay(store.Record{Key: unhex(t, kafkaOffsetKey)}); err != nil || g.Len() != 0 {
			t.Errorf("version %d: %v, %d groups are left", version, err, g.Len())
		}
	}
}

func TestKafkaGroups(t *testing.T) {
	for version, value := range kafkaGroups {
		g := newGroups()
		for _, v := range []string{kafkaEmpty, value} {
			if err := g.Replay(store.Record{Key: unhex(t, kafkaGroupKey), Value: unhex(t, v)}); err != nil {
				t.Fatalf("version %d: %v", version, err)
			}
		}
		g.FinishReplay(1)
		if what := check(g); what != "" {
			t.Errorf("version %d: %s", version, what)
		}
		gr := g.groups["g"]
		a, b := gr.members.byID["a-1"], gr.members.byID["i-2"]
		if gr.state != store.Stable || gr.generation != 12 || gr.protocol != "range" || gr.leader != b || (b.instance != nil) != (version >= 3) {
			t.Errorf("version %d: %+v", version, gr)
		}
		if a.sessionTimeout != 45000 || version > 0 && a.rebalanceTimeout != 300_000 || !bytes.Equal(a.assignment, []byte{5}) {
			t.Errorf("version %d: %+v", version, a)
		}
		g.write(gr)
		if written := g.TakeRecords()[0]; version == 3 && hex.EncodeToString(written.Key)+hex.EncodeToString(written.Value) != kafkaGroupKey+value {
			t.Errorf("wrote %x %x, want Kafka's bytes", written.Key, written.Value)
		}
	}
}

// An unreadable record is rejected without changing the state.
func TestReplayRejectsUnreadableRecords(t *testing.T) {
	g := newGroups()
	for _, r := range [][2]string{{kafkaGroupKey, kafkaGroups[3]}, {kafkaOffsetKey, kafkaOffsets[4]}} {
		if err := g.Replay(store.Record{Key: unhex(t, r[0]), Value: unhex(t, r[1])}); err != nil {
			t.Fatal(err)
		}
	}
	before := live(g)
	group := func(change func(v *kmsg.GroupMetadataValue)) store.Record {
		var v kmsg.GroupMetadataValue
		if err := v.ReadFrom(unhex(t, kafkaGroups[3])); err != nil {
			t.Fatal(err)
		}
		change(&v)
		return store.Record{Key: unhex(t, kafkaGroupKey), Value: v.AppendTo(nil)}
	}
	for name, r := range map[string]store.Record{
		"no key":               {Key: nil, Value: unhex(t, kafkaEmpty)},
		"half a version":       {Key: []byte{0}, Value: unhex(t, kafkaEmpty)},
		"unknown record type":  {Key: unhex(t, "0003000167"), Value: unhex(t, kafkaEmpty)},
		"a newer value":        {Key: unhex(t, kafkaGroupKey), Value: unhex(t, "0005"+kafkaEmpty[4:])},
		"a newer group":        {Key: unhex(t, kafkaGroupKey), Value: unhex(t, "0005"+kafkaGroups[4][4:])},
		"an empty value":       {Key: unhex(t, kafkaGroupKey), Value: []byte{}},
		"truncated group":      {Key: unhex(t, kafkaGroupKey), Value: unhex(t, kafkaGroups[3][:100])},
		"truncated offset":     {Key: unhex(t, kafkaOffsetKey), Value: unhex(t, kafkaOffsets[4][:20])},
		"truncated offset key": {Key: unhex(t, kafkaOffsetKey[:20]), Value: unhex(t, kafkaOffsets[4])},
		"truncated group key":  {Key: unhex(t, kafkaGroupKey[:8]), Value: unhex(t, kafkaEmpty)},
		"a generation of -1":   group(func(v *kmsg.GroupMetadataValue) { v.Generation = -1 }),
		"no protocol":          group(func(v *kmsg.GroupMetadataValue) { v.Protocol = nil }),
		"no protocol type":     group(func(v *kmsg.GroupMetadataValue) { v.ProtocolType = "" }),
		"a member twice":       group(func(v *kmsg.GroupMetadataValue) { v.Members[1].MemberID = v.Members[0].MemberID }),
		"an instance twice":    group(func(v *kmsg.GroupMetadataValue) { v.Members[0].InstanceID = v.Members[1].InstanceID }),
		"a member without id":  group(func(v *kmsg.GroupMetadataValue) { v.Members[0].MemberID = "" }),
		"no session":           group(func(v *kmsg.GroupMetadataValue) { v.Members[0].SessionTimeoutMillis = 0 }),
	} {
		if err := g.Replay(r); err == nil {
			t.Errorf("%s: Replay succeeded, want an error", name)
		}
		if !equalRecords(before, live(g)) {
			t.Fatalf("%s changes the state", name)
		}
	}
}

// Old key versions and boundary values are accepted.
func TestReplayAcceptsOldVersions(t *testing.T) {
	value := kmsg.GroupMetadataValue{Version: 1, ProtocolType: "x", Protocol: new(string), Members: []kmsg.GroupMetadataValueMember{
		{MemberID: "m", SessionTimeoutMillis: 1},
	}}
	g := newGroups()
	for _, r := range []store.Record{
		{Key: unhex(t, "0000"+kafkaOffsetKey[4:]), Value: unhex(t, kafkaOffsets[0])},
		{Key: unhex(t, kafkaGroupKey), Value: value.AppendTo(nil)},
	} {
		if err := g.Replay(r); err != nil {
			t.Error(err)
		}
	}
	g.FinishReplay(1)
	if what := check(g); what != "" || len(live(g)) != 2 {
		t.Errorf("%s, %d records", what, len(live(g)))
	}
}

// LiveRecords can stop between groups and resume, even if groups are deleted in between. A group
// name may be empty.
func TestLiveRecordsResumes(t *testing.T) {
	g := newGroups()
	for _, name := range []string{"c", "a", "", "b"} {
		g.Commit(1, store.Membership{Group: name, Generation: -1}, make([]store.Commit, 1))
		g.Commit(1, store.Membership{Group: name, Generation: -1}, []store.Commit{{Partition: store.Partition{Topic: "t", Index: 1}}})
	}
	var written []string
	chunk := func(from string, more bool) string {
		return g.LiveRecords(from, func(r store.Record) bool { written = append(written, showRecord(r)); return more })
	}
	if next := chunk("", false); next != "a" || len(written) != 2 {
		t.Fatalf("next = %s, records = %q", next, written)
	}
	_ = g.Delete("a")
	if next := chunk("a", false); next != "c" || len(written) != 4 {
		t.Fatalf("next = %s, records = %q", next, written)
	}
	if next := chunk("c", false); next != "" || len(written) != 6 {
		t.Fatalf("next = %s, records = %q", next, written)
	}
	if next := chunk("", true); next != "" || len(written) != 12 {
		t.Fatalf("next = %s, records = %q", next, written)
	}
	err := g.Delete("")
	if err != nil || g.Has("") {
		t.Errorf("deleting the group with an empty name: %v", err)
	}
}

func TestSubscription(t *testing.T) {
	for text, want := range map[string]bool{
		"\x00\x00\x00\x00\x00\x00": true, "\x00\x01\x00\x00\x00\x01\x00\x01t": true, "\x00\x01\x00\x00\x00\x01\x00\x00": true,
		"": false, "\x00\x00\x00\x00\x00": false, "\xff\xff\x00\x00\x00\x00": false, "\x00\x00\x00\x00\x00\x01\x00": false,
		"\x00\x01\x00\x00\x00\x01\x00\x02t": false, "\x00\x01\xff\xff\xff\xff\x00\x01t": false,
	} {
		if got := readTopics(store.Subscription{}, []byte(text)) != nil; got != want {
			t.Errorf("%q: %t", text, got)
		}
	}
}

func FuzzReplay(f *testing.F) {
	for _, v := range append(kafkaGroups, kafkaEmpty) {
		f.Add(unhex(f, kafkaGroupKey), unhex(f, v))
	}
	for _, v := range kafkaOffsets {
		f.Add(unhex(f, kafkaOffsetKey), unhex(f, v))
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		g := newGroups()
		if err := g.Replay(store.Record{Key: unhex(t, kafkaGroupKey), Value: unhex(t, kafkaGroups[3])}); err != nil {
			t.Fatal(err)
		}
		before := live(g)
		if err := g.Replay(store.Record{Key: key, Value: value}); err != nil {
			if !equalRecords(before, live(g)) {
				t.Fatal("a rejected record changed the state")
			}
			return
		}
		again := newGroups()
		for _, r := range live(g) {
			if err := again.Replay(r); err != nil {
				t.Fatalf("%x %x: %v", r.Key, r.Value, err)
			}
		}
		if !equalRecords(live(g), live(again)) {
			t.Fatal("replaying the live records gave a different state")
		}
		for now := store.Time(1); now < 1<<45; now *= 2 {
			if now == 1 {
				g.FinishReplay(now)
			}
			g.Advance(now)
			g.Expire(now, store.Horizon{Now: store.Timestamp(now), Cutoff: store.Timestamp(now)})
			if what := check(g); what != "" {
				t.Fatal(what)
			}
		}
	})
}

// FuzzSubscription compares readTopics with kmsg's full decoder.
func FuzzSubscription(f *testing.F) {
	f.Add(subscribing("a", "b"))
	f.Add(subscribing())
	f.Add([]byte{0, 3, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, metadata []byte) {
		topics := store.Subscription{}
		ok := readTopics(topics, metadata) != nil
		var whole kmsg.ConsumerMemberMetadata
		if err := whole.ReadFrom(metadata); err != nil || whole.Version < 0 || metadata[2] > 127 {
			return // kmsg reads an array length of -1 as empty, unlike Kafka
		}
		if !ok {
			t.Fatalf("read(%x) = false, want true", metadata)
		}
		want := store.Subscription{}
		for _, topic := range whole.Topics {
			want[topic] = struct{}{}
		}
		if !maps.Equal(topics, want) {
			t.Fatalf("topics = %v, want %v", topics, want)
		}
	})
}

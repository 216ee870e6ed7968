package txnrules

import (
	"encoding/hex"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// fullEntry returns an entry with both transactions.
func fullEntry() *entry {
	return &entry{id: "id", stored: stored{
		pair: txn.Pair{ID: 1, Epoch: 2}, previous: txn.NoPair, timeout: 3 * time.Millisecond, owner: "U", issuedIn: 4, changed: 5,
		ongoing: &ongoing{transaction: transaction{6, 7, []txn.Participant{pb}}},
		last:    &ended{transaction: transaction{8, 9, []txn.Participant{pc}}, pair: txn.Pair{ID: 1, Epoch: 1}, verdict: Committed},
	}}
}

// The bytes are those of docs/design/formats.md.
func TestRecordBytes(t *testing.T) {
	for _, x := range []struct {
		record     Record
		key, value string
	}{
		{fullEntry().record(), "044c 0002 6964", "0000 06 0000000000000001 0002 ffffffffffffffff ffff 00000003 0255 00000004 0000000000000005" +
			"0000000000000006 0000000000000007 02 01000000000000000000000000000000 00000001" +
			"0000000000000008 0000000000000009 02 00000000000000000000000000000000 00000002 0000000000000001 0001 01"},
		{evictionMark{at: 5}.record(), "044d", "0000 0000000000000005"},
	} {
		got, want := hex.EncodeToString(x.record.Key)+"="+hex.EncodeToString(x.record.Value), strings.ReplaceAll(x.key+"="+x.value, " ", "")
		if got != want {
			t.Errorf("record = %s, want %s", got, want)
		}
	}
}

func TestMalformedRecordsChangeNothing(t *testing.T) {
	good := fullEntry().record()
	bad := []Record{
		{}, {Key: idKey(""), Value: good.Value}, {Key: append(slices.Clone(good.Key), 0)}, {Key: good.Key[:5]},
		{Key: good.Key, Value: append(slices.Clone(good.Value), 0)},
		{Key: good.Key, Value: append([]byte{0, 1}, good.Value[2:]...)},
		{Key: good.Key, Value: append([]byte{0, 0, 14}, good.Value[3:]...)},
	}
	mark := evictionMark{at: 5}.record()
	for n := range mark.Value {
		bad = append(bad, Record{mark.Key, mark.Value[:n]})
	}
	for n := range good.Value {
		bad = append(bad, Record{good.Key, good.Value[:n]})
	}
	for _, spoil := range []func(e *entry){
		func(e *entry) { e.pair.ID = -1 },
		func(e *entry) { e.pair.Epoch = epochMax + 1 },
		func(e *entry) { e.previous = e.last.pair },
		func(e *entry) { e.timeout = 0 },
		func(e *entry) { e.ongoing.number = 0 },
		func(e *entry) { e.ongoing.participants = []txn.Participant{pa, pa} },
		func(e *entry) { e.last.number = e.ongoing.number },
		func(e *entry) { e.last.number = 0 },
		func(e *entry) { e.last.verdict = TimedOut + 1 },
	} {
		e := fullEntry()
		spoil(e)
		bad = append(bad, e.record())
	}
	m := newWorld(1).load(t, []Record{good})
	for _, r := range bad {
		if err := m.Replay(r); err == nil || !reflect.DeepEqual(snapshot(m), []Record{good}) {
			t.Fatalf("Replay(%x) = %v and left %x, want an error and no change", r, err, snapshot(m))
		}
	}
}

// A record that is accepted is written back unchanged, and its transactions can end.
func FuzzReplay(f *testing.F) {
	for _, r := range []Record{fullEntry().record(), idleRecord("id", txn.Pair{ID: 1}), {Key: idKey("id")}, evictionMark{at: 5}.record()} {
		f.Add(r.Key, r.Value)
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		r := Record{key, value}
		if New(Env{}).Replay(r) != nil {
			return
		}
		x := newFixture(t, r)
		if got := snapshot(x.m); len(got) > 0 && !reflect.DeepEqual(got, []Record{r}) {
			t.Fatalf("rewritten as %x", got)
		}
		for range 2 {
			x.deliver(nil)
			x.pass(1 << 31)
		}
		x.reload()
		if stats := x.m.Stats(); stats.Ongoing+stats.Ending > 0 {
			t.Fatalf("Stats() = %+v, want no transaction", stats)
		}
	})
}

package leadertable

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func replicaOn(node int32) raftid.Replica { return raftid.Replica(node)<<32 | 1 }

var partition = &metadata.Partition{Group: 7, Replicas: []int32{2, 1, 3}}

func leads(node int32, term batch.Term, inSync ...int32) GroupRow {
	r := GroupRow{Group: 7, Row: Row{Leader: replicaOn(node), Term: term, Ready: true}}
	for _, id := range inSync {
		r.InSync = append(r.InSync, replicaOn(id))
	}
	return r
}

func TestLeadershipFollowsTheHighestTerm(t *testing.T) {
	table := New(1)
	check := func(what string, leader, epoch int32, inSync ...int32) {
		t.Helper()
		l := table.Leadership(partition)
		if l.Leader != leader || l.Epoch != epoch || l.Ready != (leader > 0) || !slices.Equal(l.InSync, inSync) {
			t.Errorf("%s: Leadership = %+v, want leader %d, epoch %d, ISR %v", what, l, leader, epoch, inSync)
		}
	}
	check("no rows", -1, 1, 2, 1, 3)
	table.ApplyLocal(7, Row{Leader: replicaOn(2), Term: 3})
	check("local follower knows a leader that is not ready", -1, 3, 2, 1, 3)
	table.ApplyRemote(2, []GroupRow{leads(2, 3, 1, 2)})
	check("leader announces itself", 2, 3, 1, 2)
	table.ApplyLocal(7, Row{Leader: replicaOn(2), Term: 3})
	check("local follower reports again", 2, 3, 1, 2)
	table.ApplyRemote(2, []GroupRow{leads(2, 3, 1, 2, 3)})
	check("ISR expands", 2, 3, 1, 2, 3)
	table.ApplyRemote(3, []GroupRow{{Group: 7, Row: Row{Term: 3}}})
	check("another node reports no leadership", 2, 3, 1, 2, 3)
	table.NodeDown(2)
	check("leader's node is down", -1, 3, 2, 1, 3)
	table.ApplyRemote(2, []GroupRow{leads(2, 3, 2)})
	check("leader reconnects", 2, 3, 2)
	table.ApplyRemote(3, []GroupRow{leads(3, 4, 1, 3)})
	check("higher term", 3, 4, 1, 3)
	table.ApplyRemote(2, []GroupRow{leads(2, 3, 2)})
	check("late row of the old leader", 3, 4, 1, 3)
	table.ApplyRemote(2, []GroupRow{{Group: 7, Row: Row{Term: 4}}})
	check("old leader steps down in the new term", 3, 4, 1, 3)
	table.ApplyRemote(3, []GroupRow{{Group: 7, Row: Row{Term: 4}}})
	check("leader steps down", -1, 4, 2, 1, 3)
	table.ApplyLocal(7, Row{Leader: replicaOn(1), Term: 5, Ready: true, InSync: []raftid.Replica{replicaOn(1)}})
	check("local replica leads", 1, 5, 1)
	table.ApplyLocal(7, Row{Term: 6})
	check("local replica steps down", -1, 6, 2, 1, 3)
	table.ApplyRemote(9, []GroupRow{leads(9, 7, 9)})
	check("leader without a replica", -1, 7, 2, 1, 3)
	table.DropDeleted(func(group uint64) bool { return group == 7 })
	check("deleted", -1, 1, 2, 1, 3)
	if len(table.local) != 0 {
		t.Errorf("local rows = %v, want none", table.local)
	}
}

// A node sends the rows that it leads, one row when it steps down, and all rows to a peer that
// reconnects.
func TestUnsentRows(t *testing.T) {
	table := New(1)
	report := func(leader int32, term batch.Term) {
		table.ApplyLocal(7, Row{Leader: replicaOn(leader), Term: term, Ready: leader == 1})
	}
	wantUnsent := func(want ...Row) {
		t.Helper()
		rows, _ := table.TakeUnsent()
		var got []Row
		for _, r := range rows {
			got = append(got, r.Row)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("unsent rows = %+v, want %+v", got, want)
		}
	}
	report(2, 3)
	wantUnsent()
	report(1, 4)
	report(1, 5)
	wantUnsent(Row{Leader: replicaOn(1), Term: 5, Ready: true})
	wantUnsent()
	report(2, 6)
	wantUnsent(Row{Term: 6})
	table.RequestFullSync(3)
	if _, needFullSync := table.TakeUnsent(); !needFullSync[3] || len(table.LocalRows()) != 1 {
		t.Errorf("peers needing a full sync = %v, local rows = %v, want node 3 and one row", needFullSync, table.LocalRows())
	}
}

func TestTableSizeIsLimited(t *testing.T) {
	table := New(1)
	rows := make([]GroupRow, 1000)
	for first := 0; first <= rowsMax; first += len(rows) {
		for i := range rows {
			rows[i] = leads(2, 1)
			rows[i].Group = raftid.Group(1 + first + i)
		}
		table.ApplyRemote(2, rows)
	}
	if len(table.rows) != rowsMax {
		t.Errorf("table has %d rows, want rowsMax", len(table.rows))
	}
}

func TestRowsRoundTrip(t *testing.T) {
	var body []byte
	want := []GroupRow{leads(2, 3, 1, 2, 3), {Group: 9, Row: Row{Term: 1<<31 - 1}}, leads(2, 1)}
	for _, r := range want {
		body = r.AppendTo(body)
	}
	got, err := ParseRows(2, body)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := ParseRows(3, body); !errors.Is(err, errMalformedRow) {
		t.Errorf("rows naming another node as leader: err = %v, want errMalformedRow", err)
	}
}

// Malformed messages are rejected as a whole, and none causes a panic.
func TestParseRowsRejectsMalformedInput(t *testing.T) {
	whole := leads(2, 3, 1, 2, 3).AppendTo(nil)
	for n := 1; n < len(whole); n++ {
		if _, err := ParseRows(2, whole[:n]); err == nil {
			t.Errorf("prefix of %d bytes was accepted", n)
		}
	}
	for at, value := range map[int]byte{0: 0, 11: 1, 16: 0xff, 20: 2, 21: 65} {
		bad := slices.Clone(whole)
		bad[at] = value
		if at == 0 {
			clear(bad[:8])
		}
		if _, err := ParseRows(2, bad); err == nil {
			t.Errorf("byte %d = %d was accepted", at, value)
		}
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20000 {
		bad := slices.Clone(whole)
		for range 1 + rng.IntN(4) {
			bad[rng.IntN(len(bad))] = byte(rng.Uint32())
		}
		if rows, err := ParseRows(2, bad); err == nil {
			table := New(1)
			table.ApplyRemote(2, rows)
			table.Leadership(partition)
		}
	}
}

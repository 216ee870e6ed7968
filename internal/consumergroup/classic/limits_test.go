package classic

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

func join(g *Groups, now store.Time, j Join) (responded Joined) {
	if j.SessionTimeout == 0 {
		j.SessionTimeout = 10_000
	}
	if j.ProtocolType == "" {
		j.ProtocolType, j.Protocols = store.ConsumerProtocolType, []Protocol{{"range", subscribing("t")}}
	}
	g.Join(now, &j, func(a Joined) { responded = a })
	return responded
}

func TestPendingMemberLimit(t *testing.T) {
	g := newGroups()
	first := join(g, 1, Join{Group: "first", NeedID: true}).Member
	for i := range pendingMax {
		join(g, 1, Join{Group: fmt.Sprintf("g%d", i), NeedID: true})
	}
	if what := check(g); what != "" {
		t.Fatal(what)
	}
	if g.Len() != pendingMax || g.groups["first"] != nil {
		t.Fatalf("%d groups", g.Len())
	}
	if a := join(g, 1, Join{Group: "first", Member: first}); a.Err != store.ErrUnknownMember {
		t.Fatalf("%+v", a)
	}
	g.Advance(10_001)
	if g.Len() > 0 || g.pending.len() > 0 || len(g.TakeRecords()) > 0 {
		t.Fatalf("%d groups, %d ids", g.Len(), g.pending.len())
	}
}

func TestNameLimits(t *testing.T) {
	g := newGroups()
	long := strings.Repeat("x", store.NameMax+1)
	protocols := func(names ...string) (all []Protocol) {
		for _, name := range names {
			all = append(all, Protocol{Name: name})
		}
		return all
	}
	for name, j := range map[string]Join{
		"group":          {Group: long},
		"no group":       {},
		"client":         {Group: "g", ClientID: long},
		"instance":       {Group: "g", Instance: &long},
		"protocol type":  {Group: "g", ProtocolType: long, Protocols: protocols("a")},
		"protocol":       {Group: "g", ProtocolType: "x", Protocols: protocols(long)},
		"no protocol":    {Group: "g", ProtocolType: "x"},
		"protocol twice": {Group: "g", ProtocolType: "x", Protocols: protocols("a", "b", "a")},
	} {
		if a := join(g, 1, j); a.Err != store.ErrInvalidGroupID && a.Err != ErrInconsistentProtocol || g.Len() > 0 {
			t.Errorf("%s: %+v", name, a)
		}
	}
	errs := g.Commit(1, store.Membership{Group: long, Generation: -1}, make([]store.Commit, 2))
	if errs[0] != store.ErrInvalidGroupID || errs[1] != store.ErrInvalidGroupID || g.Len() > 0 {
		t.Errorf("%v", errs)
	}
	exact := long[1:]
	if a := join(g, 1, Join{Group: exact, ClientID: exact, Instance: &exact, ProtocolType: exact, Protocols: protocols(exact)}); a.Err != nil {
		t.Fatal(a.Err)
	}
	errs = g.Commit(1, store.Membership{Group: exact, Generation: -1}, make([]store.Commit, 1))
	if errs[0] != store.ErrUnknownMember {
		t.Error(errs)
	}
	if again := newGroups(); again.Replay(g.TakeRecords()[0]) != nil || len(again.groups[exact].members.order) != 1 {
		t.Fatal("the record with maximum names does not replay")
	}
}

func TestSessionTimeoutLimits(t *testing.T) {
	for session, want := range map[store.Millis]error{5999: ErrInvalidSessionTimeout, 6000: nil, 30 * 60_000: nil, 30*60_000 + 1: ErrInvalidSessionTimeout} {
		g := newGroups()
		if a := join(g, 1, Join{Group: "g", SessionTimeout: session}); a.Err != want || check(g) != "" {
			t.Errorf("a session of %d ms: %v %s", session, a.Err, check(g))
		}
	}
}

// Member metadata and assignments are limited so that they fit in one record.
func TestMemberBytesLimit(t *testing.T) {
	const limit = 1 << 20
	g := newGroups()
	g.SetBatchLimit(limit)
	much := make([]byte, limit)
	large := Join{Group: "g", Instance: new("i"), ProtocolType: "x", Protocols: []Protocol{{"p", much}, {"q", much[:limit/2]}}}
	if a := join(g, 1, large); a.Err != store.ErrGroupFull || g.Len() > 0 {
		t.Fatalf("%v", a.Err)
	}
	large.Protocols[0].Metadata = much[footprintOf(&large).size-g.membersLimit(&large):]
	a := join(g, 1, large)
	if a.Err != nil {
		t.Fatal(a.Err)
	}
	if a := join(g, 1, Join{Group: "g", ProtocolType: "x", Protocols: []Protocol{{"p", nil}}}); a.Err != store.ErrGroupFull || g.groups["g"].state != CompletingRebalance {
		t.Fatalf("%v", a.Err)
	}
	me := store.Membership{Group: "g", Member: a.Member, Generation: 1}
	for i, want := range []error{store.ErrGroupFull, nil} {
		g.Sync(1, &Sync{Membership: me, Assignments: map[string][]byte{a.Member: much[:limit/4+1-i]}}, func(s Synced) {
			if s.Err != want {
				t.Errorf("%d bytes: %v", limit/4+1-i, s.Err)
			}
		})
	}
	wantRecordsWithin(t, g, limit)
}

func wantRecordsWithin(t *testing.T, g *Groups, batchLimit int) {
	t.Helper()
	const headers = 100 // of the batch and the record
	for _, r := range g.TakeRecords() {
		if headers+len(r.Key)+len(r.Value) > batchLimit {
			t.Errorf("a record of %d bytes", len(r.Value))
		}
	}
}

// A static member that restarts with more metadata does not keep an assignment that no longer fits.
func TestReplacedMemberCannotOutgrowTheRecord(t *testing.T) {
	const limit = 1 << 20
	g := newGroups()
	g.SetBatchLimit(limit)
	j := Join{Group: "g", Instance: new("i"), ProtocolType: store.ConsumerProtocolType, Protocols: []Protocol{{"p", subscribing("t")}}}
	me := store.Membership{Group: "g", Member: join(g, 1, j).Member, Generation: 1}
	g.Sync(1, &Sync{Membership: me, Assignments: map[string][]byte{me.Member: make([]byte, limit/2)}}, func(Synced) {})
	j.Protocols[0].Metadata = append(subscribing("t"), make([]byte, limit/2)...)
	if a := join(g, 1, j); a.Err != nil || a.Generation != 2 {
		t.Errorf("generation = %d, %v; want a rebalance", a.Generation, a.Err)
	}
	wantRecordsWithin(t, g, limit)
}

// A member that rejoins with a short client ID keeps its long member ID, which still counts.
func TestMemberIDsCountTowardTheRecord(t *testing.T) {
	const limit = 200_000
	g := newGroups()
	g.SetBatchLimit(limit)
	for range 20 {
		id := join(g, 1, Join{Group: "g", ClientID: strings.Repeat("c", store.NameMax), NeedID: true}).Member
		join(g, 1, Join{Group: "g", Member: id})
	}
	g.Advance(10_001)
	wantRecordsWithin(t, g, limit)
}

func TestSoftLimitRejectsOnlyNewState(t *testing.T) {
	g := newGroups()
	commit := func(group string, index int32) (err error) {
		return g.Commit(1, store.Membership{Group: group, Generation: -1}, []store.Commit{{Partition: store.Partition{Topic: "t", Index: index}, Offset: store.Offset{}}})[0]
	}
	if err := commit("g", 0); err != nil {
		t.Fatal(err)
	}
	g.Account("other", store.StateBytesMax/2-int(g.StateBytes()), 0)
	for index := range int32(2) { // the second commit exceeds the soft limit
		if err := commit("g", 2+index); err != nil != (index == 1) {
			t.Errorf("partition %d: %v", 2+index, err)
		}
	}
	for _, err := range []error{commit("g", 1), commit("h", 0), join(g, 1, Join{Group: "h"}).Err} {
		if err != store.ErrStateLimit {
			t.Errorf("%v", err)
		}
	}
	for _, err := range []error{commit("g", 0), join(g, 1, Join{Group: "g"}).Err} {
		if err != nil {
			t.Errorf("existing group at the soft limit: %v, want nil", err)
		}
	}
}

func TestCommitSizeLimit(t *testing.T) {
	name := strings.Repeat("x", store.NameMax)
	const fit = 4 << 20 / (store.NameMax - 256)
	for n, want := range map[int]error{fit: nil, fit + 1: store.ErrCommitTooLarge} {
		g := newGroups()
		errs := g.Commit(1, store.Membership{Group: name, Generation: -1}, make([]store.Commit, n))
		if records := g.TakeRecords(); errs[0] != want || errs[n-1] != want || (len(records) > 0) != (want == nil) {
			t.Errorf("%d offsets: %v, %d records", n, errs[0], len(records))
		}
	}
}

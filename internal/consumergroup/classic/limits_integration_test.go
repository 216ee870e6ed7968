//go:build integration

package classic

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Every way of growing the state ends in ErrStateLimit, with heap use near the limit, and an
// existing group can still commit.
func TestAllGrowthStopsAtStateLimit(t *testing.T) {
	commit := func(g *Groups, group string, index, metadata int) (err error) {
		c := store.Commit{Partition: store.Partition{Topic: "t", Index: int32(index)}, Offset: store.Offset{Metadata: strings.Repeat("m", metadata)}}
		return g.Commit(1, store.Membership{Group: group, Generation: -1}, []store.Commit{c})[0]
	}
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	much := make([]byte, 500<<10)
	const known = 400 // existing groups, with 100 offsets each
	for name, grow := range map[string]func(g *Groups, i int) error{
		"groups":   func(g *Groups, i int) error { return commit(g, fmt.Sprint("new", i), 0, 0) },
		"metadata": func(g *Groups, i int) error { return commit(g, fmt.Sprint(i%known), i/known, 4096) },
		"member ids": func(g *Groups, i int) error {
			return join(g, 1, Join{Group: fmt.Sprintf("%*d", store.NameMax, i), ClientID: string(much[:store.NameMax]), NeedID: true}).Err
		},
		"protocols that are not chosen": func(g *Groups, i int) error {
			return join(g, 1, Join{Group: fmt.Sprint(i), ProtocolType: "x", Protocols: []Protocol{{"a", nil}, {"b", much}, {"c", much}, {"d", much}}}).Err
		},
		"assignments": func(g *Groups, i int) (err error) {
			a := join(g, 1, Join{Group: fmt.Sprint(i)})
			me := store.Membership{Group: fmt.Sprint(i), Member: a.Member, Generation: a.Generation}
			g.Sync(1, &Sync{Membership: me, Assignments: map[string][]byte{a.Member: much}}, func(s Synced) { err = cmp.Or(a.Err, s.Err) })
			return err
		},
	} {
		before, g := heap(), newGroups()
		for i := range 100 * known {
			_ = commit(g, fmt.Sprint(i%known), i/known, 0)
		}
		for i := 0; grow(g, i) != store.ErrStateLimit; i++ {
			if g.TakeRecords(); i > 100_000 {
				t.Fatalf("%s: never reached ErrStateLimit", name)
			}
		}
		if taken := heap() - before; taken > store.StateBytesMax*9/4 {
			t.Errorf("%s: %d MiB", name, taken>>20)
		}
		if err := commit(g, fmt.Sprint(known-1), 0, 0); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

package classic

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// manyMembers creates a Stable group of n members, each with a small assignment.
func manyMembers(tb testing.TB, g *Groups, name string, n int) []store.Membership {
	members := make([]store.Membership, 0, n)
	for i := range n {
		g.Join(1, &Join{
			Group: name, ClientID: fmt.Sprintf("client-%d", i), SessionTimeout: 45_000, RebalanceTimeout: 300_000, ProtocolType: store.ConsumerProtocolType,
			Protocols: []Protocol{{"range", subscribing("orders")}, {"cooperative-sticky", subscribing("orders")}},
		}, func(a Joined) {
			if a.Err == nil {
				members = append(members, store.Membership{Group: name, Member: a.Member, Generation: a.Generation})
			}
		})
	}
	for range 2 { // the first timeout only extends the initial delay
		g.Advance(g.Deadline())
	}
	assignments := map[string][]byte{}
	for _, m := range members {
		assignments[m.Member] = make([]byte, 40)
	}
	assigned := 0
	for i := range members {
		s := &Sync{Membership: members[len(members)-1-i]}
		if i == n-1 {
			s.Assignments = assignments
		}
		g.Sync(1, s, func(a Synced) { assigned += len(a.Assignment) })
	}
	if len(members) != n || assigned != 40*n {
		tb.Fatalf("%d members, %d bytes assigned", len(members), assigned)
	}
	return members
}

func busyGroups() *Groups {
	g := newGroups()
	g.settings.InitialRebalanceDelay = 3000
	return g
}

// BenchmarkRebalance measures members from first Join to session expiry. The time per member should
// not depend on the group size.
func BenchmarkRebalance(b *testing.B) {
	for _, n := range []int{10, 100, 1000, 10_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				g := busyGroups()
				manyMembers(b, g, "g", n)
				g.Advance(1_000_000)
				if g.groups["g"].state != store.Empty {
					b.Fatal("group is not Empty")
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(n), "ns/member")
		})
	}
}

func BenchmarkHeartbeat(b *testing.B) {
	g := busyGroups()
	members := manyMembers(b, g, "g", 10_000)
	b.ReportAllocs()
	i, now := 0, store.Time(5000)
	for b.Loop() {
		i, now = (i+1)%len(members), now+store.Time(i&1)
		g.Advance(now)
		err := g.Heartbeat(now, members[i])
		if err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkCommit(b *testing.B) {
	g := busyGroups()
	members := manyMembers(b, g, "g", 1000)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i++
		offsets := []store.Commit{{Partition: store.Partition{Topic: "orders", Index: int32(i % 1000)}, Offset: store.Offset{Offset: int64(i), LeaderEpoch: 1}}}
		errs := g.Commit(5000, members[i%1000], offsets)
		if errs[0] != nil {
			b.Fatal(errs[0])
		}
		g.TakeRecords()
	}
}

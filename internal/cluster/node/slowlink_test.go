//go:build integration

package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Links slow down in steps that cause no election. A majority with fast links keeps its leases, and
// the metadata leader is replaced only if that helps.
func TestSlowLinksStopNoMajority(t *testing.T) {
	t.Parallel()
	const leader, follower, third = 0, 1, 2
	for _, c := range []struct {
		name     string
		slow     [][2]int // as sender and receiver
		millis   []time.Duration
		current  []int // the nodes that must hold a lease
		replaced bool
	}{
		{"from the leader", [][2]int{{leader, follower}, {leader, third}}, []time.Duration{700, 900, 1200, 2000}, []int{follower, third}, true},
		{"to the leader", [][2]int{{follower, leader}, {third, leader}}, []time.Duration{900, 2500}, []int{follower, third}, true},
		{"tolerable", [][2]int{{leader, follower}, {leader, third}}, []time.Duration{500}, []int{leader, follower, third}, false},
		{"one link", [][2]int{{leader, follower}}, []time.Duration{900, 2500}, []int{leader, follower, third}, false},
		{"one follower", [][2]int{{leader, follower}, {third, follower}}, []time.Duration{1100}, []int{leader, follower, third}, false},
		{"all links", [][2]int{{leader, follower}, {leader, third}, {follower, third}}, []time.Duration{1100}, []int{leader}, false},
	} {
		for _, millis := range c.millis {
			lag := millis * time.Millisecond
			t.Run(fmt.Sprint(c.name, " ", lag), func(t *testing.T) {
				runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
					var at [3]int32
					at[leader], at[follower], at[third] = w.Roles()
					before := w.Node(at[third]).Metadata().Leader()
					var links [][2]int32
					for _, link := range c.slow {
						links = append(links, [2]int32{at[link[0]], at[link[1]]})
					}
					w.slowDown(lag, links...)
					nodetest.Advance(2 * metaclient.LeaseDuration)
					w.CreateOn("payments", nil, at[c.current[0]])
					var current []int32
					for _, role := range c.current {
						current = append(current, at[role])
					}
					w.wantLeasesWithoutElection(current...)
					if after := w.Node(at[third]).Metadata().Leader(); (after != before) != c.replaced {
						t.Errorf("metadata leader = %d after %d, want replaced = %t", after, before, c.replaced)
					}
				})
			})
		}
	}
}

// The slow node keeps a partition with two replicas, which no other node could lead.
func TestNodeOnSlowLinksGivesUpQuietPartitions(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{700 * time.Millisecond, 1500 * time.Millisecond} {
		runWorkload(t, 3, nil, func(t *testing.T, w *workload) {
			leader, slow, third := w.Roles()
			pair := w.CreateOn("pair", nil, slow, third)
			nodetest.Advance(metaclient.LeaseDuration)
			w.slowDown(lag, [2]int32{slow, leader}, [2]int32{slow, third})
			nodetest.Advance(metaclient.LeaseDuration)
			for range 20 { // the balancer must not bring it back
				if nodetest.Advance(time.Second); w.leaderOf(int(slow-1)) != leader && w.leaderOf(int(slow-1)) != third {
					t.Fatalf("%v: leader = %d, want %d or %d", lag, w.leaderOf(int(slow-1)), leader, third)
				}
				if l := w.Node(slow).Leadership(pair, 0); !l.Ready || l.Leader != slow {
					t.Fatalf("%v: leadership of two replicas = %+v, want leader %d", lag, l, slow)
				}
			}
			w.heal()
			w.awaitBalance()
		})
	}
}

// Slow links do not make a replica decline a transfer from a node that shuts down.
func TestDrainOverSlowLinks(t *testing.T) {
	t.Parallel()
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.slowDown(700*time.Millisecond, [2]int32{1, 2}, [2]int32{1, 3}, [2]int32{2, 3})
		if nodetest.Advance(metaclient.LeaseDuration); w.leaderOf(0) != 1 {
			t.Fatalf("leader = %d although no node is faster, want 1", w.leaderOf(0))
		}
		w.Node(1).Drain(t.Context())
		if nodetest.Advance(metaclient.LeaseDuration); w.leaderOf(0) < 2 {
			t.Errorf("leader = %d after the drain, want 2 or 3", w.leaderOf(0))
		}
	})
}

// Two nodes with a slow link between them go on while the third is of no use.
func TestSlowLinkSurvivesThirdNode(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(w *workload, third int32) (heal func()){
		"frozen": func(w *workload, third int32) func() { return w.Net.Freeze(w.Address(third)) },
		"stopped": func(w *workload, third int32) func() {
			w.Stop(third)
			return func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorkload(t, 1, nil, func(_ *testing.T, w *workload) {
				leader, follower, third := w.Roles()
				w.slowDown(700*time.Millisecond, [2]int32{leader, follower})
				nodetest.Advance(metaclient.LeaseDuration)
				defer fail(w, third)()
				w.wantLeasesWithoutElection(leader, follower)
			})
		})
	}
}

const lagStep = 100 * time.Millisecond

func (w *workload) slowDown(lag time.Duration, links ...[2]int32) {
	for latency := lagStep; latency <= lag; latency += lagStep {
		w.setPaths(memnet.Fault{Latency: latency}, links...)
		nodetest.Advance(lagStep)
	}
}

// wantLeasesWithoutElection watches the nodes with these IDs for 15 s.
func (w *workload) wantLeasesWithoutElection(places ...int32) {
	w.T.Helper()
	before := w.Node(places[0]).Parts().Controller.Leadership().Term
	for range 15 * time.Second / lagStep {
		nodetest.Advance(lagStep)
		for _, id := range places {
			if n := w.Node(id); !n.Metadata().LeaseValid() || n.Parts().Controller.Leadership().Term != before {
				w.T.Fatalf("node %d: lease = %t in term %d, want a lease in term %d", id, n.Metadata().LeaseValid(), n.Parts().Controller.Leadership().Term, before)
			}
		}
	}
}

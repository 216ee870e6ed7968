package node

import (
	"fmt"
	"testing"
	"time"
)

// Links slow down in steps that cause no election. A majority with fast links keeps its leases, and the
// metadata leader is replaced only if that helps.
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
		{"one link", [][2]int{{leader, follower}}, []time.Duration{900, 2500, 4000}, []int{leader, follower, third}, false},
		{"one follower", [][2]int{{leader, follower}, {third, follower}}, []time.Duration{1100}, []int{leader, follower, third}, false},
		{"all links", [][2]int{{leader, follower}, {leader, third}, {follower, third}}, []time.Duration{1100}, []int{leader}, false},
	} {
		for _, millis := range c.millis {
			lag := millis * time.Millisecond
			t.Run(fmt.Sprint(c.name, " ", lag), func(t *testing.T) {
				runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
					var at [3]int
					at[leader], at[follower], at[third] = w.roles()
					before := w.nodes[at[third]].MetadataLeader()
					var links [][2]int
					for _, link := range c.slow {
						links = append(links, [2]int{at[link[0]], at[link[1]]})
					}
					const step = 100 * time.Millisecond
					for latency := step; latency <= lag; latency += step {
						w.setPaths(badPath{latency: latency}, links...)
						advance(step)
					}
					advance(leaseDuration)
					w.createOn("payments", nil, at[c.current[0]])
					for range 15 * time.Second / step {
						advance(step)
						for _, role := range c.current {
							if !w.nodes[at[role]].MetadataCurrent() {
								t.Fatalf("node %d has no lease; node %d was the metadata leader", at[role]+1, before)
							}
						}
					}
					if after := w.nodes[at[third]].MetadataLeader(); (after != before) != c.replaced {
						t.Errorf("metadata leader = %d after %d, want replaced = %t", after, before, c.replaced)
					}
				})
			})
		}
	}
}

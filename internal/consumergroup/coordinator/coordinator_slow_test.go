//go:build integration || race

package coordinator

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// Leaders change at random, notice it late, and keep or lose their uncommitted batches. An
// acknowledged offset is never lost and never regresses, on any node.
func TestCommittedOffsetNeverRegresses(t *testing.T) {
	within(t, 3, Config{RewriteBytesMin: 4_000}, func(t *testing.T, c *cluster) {
		c.set(func() { c.maxLatency = 5 * time.Millisecond })
		end := time.Now().Add(time.Minute)
		var clients sync.WaitGroup
		commits, reads := make([]int, 5), make([]int, 5)
		for i := range commits {
			clients.Go(func() {
				id, known, next := fmt.Sprint("g", i), int64(-1), int64(0)
				for turn := 0; time.Now().Before(end); turn++ {
					n := c.nodes[(turn+i)%3]
					if turn%2 == 0 && n.commitOffset(id, next) == nil {
						known = next
						next++
						commits[i]++
					}
					if at, err := n.committed(id); err == nil {
						reads[i]++
						if at < known || at > next {
							t.Errorf("%s: committed offset = %d after %d", id, at, known)
						}
						known = at
					}
					pass(time.Millisecond)
				}
			})
		}
		for time.Now().Before(end) {
			c.elect(c.nodes[c.rng.upTo(2)], c.rng.upTo(2))
			pass(time.Duration(c.rng.upTo(50)) * time.Millisecond)
			for _, n := range c.nodes {
				n.learn()
			}
			pass(time.Duration(c.rng.upTo(50)) * time.Millisecond)
		}
		clients.Wait()
		for i := range commits {
			if commits[i] < 100 || reads[i] < 100 {
				t.Errorf("%d commits and %d reads of group %d", commits[i], reads[i], i)
			}
		}
		if c.start == 0 {
			t.Error("the log start offset never advanced")
		}
	})
}

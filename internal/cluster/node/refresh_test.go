package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// What was created on one node before Refresh is called on another one is there when that returns, however many call it.
func TestRefreshShowsWhatIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		for i := range 4 {
			name := fmt.Sprintf("topic%d", i)
			c.create(i%3, newTopic(name, 1, 3))
			var all sync.WaitGroup
			for _, n := range c.nodes {
				for range 50 {
					all.Go(func() {
						if err := n.Refresh(t.Context()); err != nil {
							t.Errorf("node %d: %v", n.NodeID(), err)
						}
						if _, there := n.Topics().ByName(name); !there {
							t.Errorf("node %d does not show %s", n.NodeID(), name)
						}
					})
				}
			}
			all.Wait()
		}
		c.stopAll()
	})
}

// One question is under way at a time, and all who come meanwhile share the next one. Nobody waits for more than 2 s.
func TestRefreshesAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		n := c.nodes[0]
		c.net.isolate(c.founders[0])
		first := n.joinRefresh()
		synctest.Wait()
		second := n.joinRefresh()
		if second == first || n.joinRefresh() != second {
			t.Error("a question that is under way is shared, or the one that waits is not")
		}
		start := time.Now()
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() {
				if err := n.Refresh(t.Context()); err == nil {
					t.Error("a node that is cut off knows what is committed")
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > refreshTimeout {
			t.Errorf("told after %v", took)
		}
		<-first.done
		synctest.Wait()
		if n.joinRefresh() == second {
			t.Error("a question that has begun is shared")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Refresh(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("nobody waits any more: %v", err)
		}
		c.net.reconnect(c.founders[0])
		eventually(t, "an answer", func() bool { return n.Refresh(t.Context()) == nil })
		c.stopAll()
		if err := n.Refresh(t.Context()); !errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("a node that is closed: %v", err)
		}
	})
}

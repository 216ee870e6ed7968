package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// After Refresh, every one of many concurrent callers sees a topic created earlier through another
// node.
func TestRefreshShowsWhatIsCommitted(t *testing.T) {
	t.Parallel()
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

// No caller waits longer than 2 s, however many there are.
func TestRefreshFailsInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		n := c.nodes[0]
		c.net.Isolate(c.founders[0])
		start := time.Now()
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() {
				if err := n.Refresh(t.Context()); err == nil {
					t.Error("Refresh succeeded on an isolated node")
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > metaclient.ConfirmTimeout {
			t.Errorf("Refresh took %v, want at most ConfirmTimeout", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Refresh(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Refresh = %v, want context.Canceled", err)
		}
		c.net.Reconnect(c.founders[0])
		eventually(t, "a successful Refresh", func() bool { return n.Refresh(t.Context()) == nil })
		c.stopAll()
		if err := n.Refresh(t.Context()); !errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("Refresh after Close = %v, want ErrStopped", err)
		}
	})
}

package coordinator

import (
	"errors"
	"testing"
	"testing/synctest"
)

func TestJoinWaitsForShardToLoad(t *testing.T) {
	within(t, 1, Config{}, func(_ *testing.T, c *cluster) {
		n := c.nodes[0]
		n.unlisted.Store(true)
		n.restart()
		synctest.Wait()
		n.unlisted.Store(false)
		n.joinAndSync(joinRequest("g", ""))
	})
}

func TestJoinFailsIfShardDoesNotLoad(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		n.groups.Close() // no shard starts any more
		if err := n.groups.Join(Caller{}, joinRequest("g", "")).Err; !errors.Is(err, ErrLoading) {
			t.Errorf("Join: error = %v, want ErrLoading", err)
		}
	})
}

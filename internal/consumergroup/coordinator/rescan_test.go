package coordinator

import (
	"errors"
	"testing"
	"testing/synctest"
)

func TestPartitionListedAfterItsElectionGetsAShard(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.unlisted.Store(true)
		n.restart()
		synctest.Wait()
		n.unlisted.Store(false) // without a leadership change
		if _, err := n.committed("g"); !errors.Is(err, ErrLoading) {
			t.Fatalf("first request: error = %v, want ErrLoading", err)
		}
		synctest.Wait()
		mustCommit(t, n, 7)
		wantOffset(t, n, 7)
	})
}

//go:build integration

package broker_test

import (
	"testing"
	"time"
)

// A segment of __consumer_offsets is larger than the free space, so obsolete commits must be freed
// before it is full.
func TestCommitsBelowLowWaterMarkReuseTheirSpace(t *testing.T) {
	onSmallDisks(t, 1, func(t *testing.T, c *smallCluster) {
		c.setFree(12 << 20)
		m := &groupMember{smallCluster: c}
		m.consume(0)
		for offset := range int64(40) { // 16 MB
			if err := m.commit(c.clients[0], offset, 100); err != nil {
				t.Fatalf("commit %d with %d bytes free: %v", offset, c.free(0), err)
			}
			pass(200 * time.Millisecond)
		}
		c.stop()
		c.start()
		m.wantCommitted(39)
	})
}

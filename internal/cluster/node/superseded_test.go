package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A second process on a copy of a data directory fails with a clear error before it is ready, and
// the running node is unaffected.
func TestCopiedDirectoryIsSuperseded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 3, 3))
		leader := c.leader(topic, 0)
		id := producerID(t, c.nodes[leader])
		e := env(t, c.fs[leader].(*memfs.FS).KillClone(), 0)
		e.Dial = c.net.Dialer("elsewhere")
		cfg := config
		cfg.Founders, cfg.PeerAddress, cfg.PeerListener = c.founders, c.founders[leader], c.net.Listen("elsewhere")
		opened := make(chan error, 1)
		go func() {
			_, err := Open(t.Context(), e, cfg)
			opened <- err
		}()
		for i := range int32(20) {
			if a := produceAt(t, c.nodes[leader], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("batch %d: %+v", i, a)
			}
			time.Sleep(500 * time.Millisecond)
		}
		if err := <-opened; !errors.Is(err, ErrSuperseded) || !strings.Contains(err.Error(), "copied") {
			t.Errorf("second process: Open = %v, want ErrSuperseded", err)
		}
		if now := c.leader(topic, 0); now != leader {
			t.Errorf("the leader has changed from %d to %d", leader+1, now+1)
		}
		c.stopAll()
	})
}

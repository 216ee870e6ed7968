package command

import (
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/node"
)

// readiness is whether the broker serves clients, and is not about to stop. The service manager hears of it.
type readiness struct {
	now      atomic.Bool
	logger   *slog.Logger
	founders int        // 0 in a cluster of one
	node     *node.Node // set before now is
}

// serves is the answer of /readyz. The node must hold its metadata lease and be connected to a majority.
// Neither an election nor the restart of a minority changes that.
func (r *readiness) serves() bool {
	if !r.now.Load() || !r.node.MetadataCurrent() {
		return false
	}
	reached := 0
	for i := range int32(r.founders) {
		if r.node.Up(i + 1) {
			reached++
		}
	}
	return r.founders == 0 || reached > r.founders/2
}

func (r *readiness) become(ready bool) {
	r.now.Store(ready)
	state := "STOPPING=1"
	if ready {
		state = "READY=1"
	}
	if err := notifyManager(state); err != nil {
		r.logger.Warn("the service manager does not hear of the broker", "state", state, "error", err)
	}
}

// notifyManager tells the service manager a state, as systemd wants it of a unit with Type=notify. Without one that listens it
// does nothing.
func notifyManager(state string) error {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return nil
	}
	c, err := net.Dial("unixgram", address)
	if err != nil {
		return fmt.Errorf("reach the service manager: %w", err)
	}
	defer c.Close()
	if _, err := c.Write([]byte(state)); err != nil {
		return fmt.Errorf("tell the service manager: %w", err)
	}
	return nil
}

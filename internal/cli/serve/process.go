package serve

import (
	"fmt"
	"log/slog"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/sys/cgroup"
)

// The eighths of RLIMIT_NOFILE for client connections and for the data directory.
const connectionEighths, dataEighths = 2, 5

// fileLimits divides RLIMIT_NOFILE so that neither connections nor partitions can starve the other.
// The data directory's part serves any number of partitions. The rest is for everything else.
func fileLimits() (broker.FileLimits, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return broker.FileLimits{}, fmt.Errorf("get open file limit: %w", err)
	}
	files := int(min(limit.Cur, 1<<30)) // the Go runtime has already raised the soft limit
	return broker.FileLimits{Connections: files * connectionEighths / 8, Data: files / 8 * dataEighths}, nil
}

// memoryPlan returns the plan for the memory limit of the process's cgroup.
func memoryPlan(logger *slog.Logger) memlimit.Plan {
	plan := processMemory()
	if plan.Limit > 0 {
		logger.Info("sizing memory budgets by the cgroup limit", "limit_bytes", plan.Limit)
	}
	return plan
}

func processMemory() memlimit.Plan { return memlimit.Plan{Limit: cgroup.MemoryLimit(os.DirFS("/"))} }

// warnIfConnectionsCapped warns if the open file limit lowers a non-default max.connections.
func warnIfConnectionsCapped(configured, limit int, logger *slog.Logger) {
	if limit < configured && configured != settings.Defaults().Connections {
		logger.Warn("max.connections capped by the open file limit (ulimit -n)", "max.connections", limit)
	}
}

// systemdNotifier returns a broker.Config.OnReady that reports readiness and shutdown to systemd.
func systemdNotifier(logger *slog.Logger) func(ready bool) {
	return func(ready bool) {
		state := "STOPPING=1"
		if ready {
			state = "READY=1"
		}
		if err := notifySystemd(state); err != nil {
			logger.Warn("failed to notify the service manager", "state", state, "error", err)
		}
	}
}

// notifySystemd sends state to the service manager by the sd_notify protocol (Type=notify). It does
// nothing if NOTIFY_SOCKET is unset.
func notifySystemd(state string) error {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return nil
	}
	c, err := net.Dial("unixgram", address)
	if err != nil {
		return fmt.Errorf("connect to NOTIFY_SOCKET: %w", err)
	}
	defer c.Close()
	if _, err := c.Write([]byte(state)); err != nil {
		return fmt.Errorf("write to NOTIFY_SOCKET: %w", err)
	}
	return nil
}

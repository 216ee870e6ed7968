package command

import (
	"fmt"
	"log/slog"
	"net"
	"os"
)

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

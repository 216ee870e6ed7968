package pgconnect

import (
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// newDialer returns a dialer with the TCP options in given, which must have passed its check.
func newDialer(given parameters, timeout time.Duration) *net.Dialer {
	// In libpq, 0 selects the system's default. Go writes that as -1, and has shorter defaults of
	// its own for 0.
	number := func(name string) int {
		n, err := strconv.Atoi(given[name])
		if err == nil && n == 0 {
			return -1
		}
		return n
	}

	dialer := &net.Dialer{
		Timeout:   timeout,
		KeepAlive: -1, // applies unless KeepAliveConfig is enabled
		KeepAliveConfig: net.KeepAliveConfig{
			Enable:   number("keepalives") >= 0,
			Idle:     time.Duration(number("keepalives_idle")) * time.Second,
			Interval: time.Duration(number("keepalives_interval")) * time.Second,
			Count:    number("keepalives_count"),
		},
	}

	if milliseconds := number("tcp_user_timeout"); milliseconds > 0 {
		dialer.Control = func(network, _ string, conn syscall.RawConn) error {
			if !strings.HasPrefix(network, "tcp") {
				return nil
			}
			return setUserTimeout(conn, milliseconds)
		}
	}
	return dialer
}

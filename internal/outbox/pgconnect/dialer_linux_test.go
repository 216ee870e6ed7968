package pgconnect

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

func TestTCPParametersReachTheSocket(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	const tuned = "keepalives=1 keepalives_idle=31 keepalives_interval=7 keepalives_count=4 tcp_user_timeout=9000"
	for _, c := range []struct {
		parameters          string
		level, option, want int
	}{
		{"", unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
		{"keepalives=0 keepalives_idle=31", unix.SOL_SOCKET, unix.SO_KEEPALIVE, 0},
		{tuned, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 31},
		{tuned, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 7},
		{tuned, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 4},
		{tuned, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 9000},
	} {
		s, err := readSettings(c.parameters)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := s.config.ConnConfig.DialFunc(t.Context(), "tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		file, err := conn.(*net.TCPConn).File()
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()

		if got, err := unix.GetsockoptInt(int(file.Fd()), c.level, c.option); err != nil || got != c.want {
			t.Errorf("%q: option %d = %d, %v, want %d", c.parameters, c.option, got, err, c.want)
		}
	}
}

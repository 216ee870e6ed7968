//go:build soak && linux

package e2e

import (
	"net"
	"strings"
	"testing"
	"time"
)

// The test logs in after every 500 silent connections, all from one address. It needs a hard limit
// of more than 10,000 open files.
func TestSilentConnectionsBlockNoLogin(t *testing.T) {
	b := brokerWithSASL(t)
	logInAsAdmin(t, b)
	before, _, err := b.Memory()
	if err != nil {
		t.Fatal(err)
	}
	var slowest time.Duration
	for i := 1; i <= 10_000; i++ {
		conn, err := net.Dial("tcp", b.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if start := time.Now(); i%500 == 0 {
			logInAsAdmin(t, b)
			slowest = max(slowest, time.Since(start))
		}
	}
	metrics, err := b.Metrics(t.Context())
	_, peak, memoryErr := b.Memory()
	if err != nil || memoryErr != nil {
		t.Fatal(err, memoryErr)
	}
	pending, _ := metrics.Sum("oncemq_connections_pending")
	lines := strings.Count(b.Output(), "without a valid login")
	t.Logf("slowest login %v, %v pending connections, %d MiB more memory, %d log lines", slowest, pending, (peak-before)>>20, lines)
	if slowest > time.Second || pending == 0 || pending > 1024 || peak-before > 96<<20 || lines == 0 || lines > 4 {
		t.Error("want logins within 1s, at most 1,024 pending connections and 96 MiB, and few log lines")
	}
}

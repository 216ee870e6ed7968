//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// endless is a reader that repeats one line forever and signals when enough bytes have been read.
type endless struct {
	line   []byte
	at     int
	left   int64 // bytes until enough is closed
	enough chan struct{}
}

func (e *endless) Read(p []byte) (n int, err error) {
	for n < len(p) {
		copied := copy(p[n:], e.line[e.at:])
		n, e.at = n+copied, (e.at+copied)%len(e.line)
	}
	if e.left > 0 && e.left <= int64(n) {
		close(e.enough)
	}
	e.left -= int64(n)
	return n, nil
}

// With endless input and an unresponsive broker, produce buffers up to its limit in bytes or in
// records, then stops reading until the delivery timeout.
func TestProduceLimitsBufferedInput(t *testing.T) {
	t.Parallel()
	for _, length := range []int{1, 100, 100_000} {
		t.Run(fmt.Sprintf("lines of %d bytes", length), func(t *testing.T) {
			t.Parallel()
			// On a busy machine the delivery timeout may expire before the buffer is full.
			for _, timeout := range []time.Duration{3 * time.Second, 10 * time.Second, waitTimeout} {
				if produceEndless(t, length, timeout) {
					return
				}
			}
			t.Error("produce exited before filling its buffer")
		})
	}
}

// produceEndless checks the limits with lines of the given length. It returns false if the command
// exited before it could be measured with a full buffer.
func produceEndless(t *testing.T, length int, deliveryTimeout time.Duration) (measured bool) {
	const (
		bufferMemory  = 32 << 20 // the default of buffer.memory
		bufferedLines = 50_000
		betweenMax    = 1 << 20   // capacity of the pipe and the input blocks
		peakMax       = 128 << 20 // twice the buffers for uncollected garbage, plus overhead
	)
	held := min(bufferedLines*length, bufferMemory)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := createTopic(t, b, 1)
	timeout := fmt.Sprint("delivery.timeout.ms=", deliveryTimeout.Milliseconds())
	r := startCLI(t, b, "produce", topic, "-v", "-X", timeout, "-X", "request.timeout.ms=500")
	r.write("first\n")
	r.mustPrint(topic + "/0 @ 0")
	resume := pauseBroker(t, b)
	defer resume()
	in := &endless{line: append(bytes.Repeat([]byte{'x'}, length-1), '\n'), left: int64(held), enough: make(chan struct{})}
	taken := make(chan int64, 1)
	go func() {
		n, _ := io.Copy(r.stdin, in)
		taken <- n
	}()
	select {
	case <-in.enough:
	case <-taken:
		return false
	}
	peak, running := peakMemory(t, r.cmd.Process.Pid)
	if !running {
		return false
	}
	if _, text := r.mustExit(exitFailure); !strings.Contains(text, "first failure at line 2: no acknowledgment within "+timeout) {
		t.Errorf("unexpected stderr:\n%s", text)
	}
	n := <-taken
	t.Logf("read %d bytes of input, peak RSS %d MiB", n, peak>>20)
	if n > int64(held+betweenMax) {
		t.Errorf("read %d bytes of input, want at most %d", n, held+betweenMax)
	}
	if peak > peakMax {
		t.Errorf("peak RSS = %d MiB, want at most %d", peak>>20, peakMax>>20)
	}
	return true
}

var highWater = regexp.MustCompile(`(?m)^VmHWM:\s+(\d+) kB$`)

// peakMemory returns the peak RSS of a child process in bytes, unless it has exited.
func peakMemory(t *testing.T, pid int) (peak int64, running bool) {
	t.Helper()
	status := ostest.Read(t, fmt.Sprintf("/proc/%d/status", pid))
	field := highWater.FindSubmatch(status)
	if field == nil {
		return 0, false
	}
	kilobytes, err := strconv.ParseInt(string(field[1]), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return kilobytes << 10, true
}

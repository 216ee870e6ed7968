//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stats"
)

// strace returns the path of strace.
func strace(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("strace")
	if err != nil {
		t.Fatal("strace is not installed: run `apt-get install strace` (Debian, Ubuntu)")
	}
	return path
}

// Regression test for acknowledging before fsync (nats-io/nats-server issue 7564, where the fsync
// followed up to two minutes later). In the system call trace, the leader may write a response only
// after a sync of the batch's segment or WAL frame has completed on two of three nodes, or on
// all three with min.insync.replicas=3.
func TestAcknowledgmentFollowsQuorumFsync(t *testing.T) {
	t.Parallel()
	traces := t.TempDir()
	path := func(node int) string { return filepath.Join(traces, fmt.Sprintf("node-%d", node+1)) }
	tracer := strace(t)
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}, Wrapper: func(node int) []string {
		return []string{tracer, "-D", "-f", "--seccomp-bpf", "-ttt", "-T", "-yy", "-s", "8192", "-o", path(node),
			"-e", "trace=pwrite64,pwritev,pwritev2,io_submit,io_getevents,fdatasync,fsync,write,writev,sendto,sendmsg", "-e", "signal=none"}
	}})
	type scenario struct {
		minInSync, leader int
		client            net.Conn
		connected         time.Time
		payloads          []string
	}
	var scenarios []scenario
	for _, minInSync := range []int{1, 3} {
		const batches = 25
		topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": strconv.Itoa(minInSync)})
		s := scenario{minInSync: minInSync, leader: leaderOf(t, c, topic)}
		tcp, err := net.Dial("tcp", c.Addr(s.leader))
		if err != nil {
			t.Fatal(err)
		}
		conn := rawclient.New(tcp, rawclient.Options{Timeout: waitTimeout})
		defer conn.Close()
		s.client, s.connected = tcp, time.Now()
		for i := range batches {
			text := fmt.Sprintf("[payment %d with %d]", i, minInSync)
			s.payloads = append(s.payloads, text)
			if i%5 == 4 { // too large for the WAL
				text += strings.Repeat("x", 64<<10)
			}
			if a := produce(t, conn, topic, rawclient.Plain([]byte(text)).Bytes()); a.Code != 0 {
				t.Fatalf("produce = %+v, want success", a)
			}
		}
		scenarios = append(scenarios, s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := c.Terminate(ctx); err != nil {
		t.Fatal(err)
	}
	var nodes []trace
	for node := range c.Nodes() {
		nodes = append(nodes, readTrace(t, path(node), c.Node(node).PID()))
	}
	for _, s := range scenarios {
		responses := nodes[s.leader].writesTo(s.client, s.connected)
		if len(responses) != len(s.payloads) {
			t.Fatalf("leader wrote to the client %d times, want once for each of %d responses", len(responses), len(s.payloads))
		}
		for i, text := range s.payloads {
			var onDisk int
			for node, n := range nodes {
				if durable, ok := n.durable(text); ok && durable <= responses[i].began {
					onDisk++
				} else if !ok && node == s.leader {
					t.Fatalf("leader trace has no write and fsync of %q", text)
				}
			}
			if onDisk < max(2, s.minInSync) {
				t.Errorf("%q was acknowledged after fsync on %d nodes, want %d", text, onDisk, max(2, s.minInSync))
			}
		}
	}
}

// trace is the system calls of one process, ordered by start time.
type trace []tracedCall

// tracedCall is one system call. Times are wall-clock seconds.
type tracedCall struct {
	name, arguments string
	began, ended    float64
}

var (
	traceCall    = regexp.MustCompile(`^(\d+) +(\d+\.\d+) (\w+)\((.*)$`)
	traceResumed = regexp.MustCompile(`^(\d+) +(\d+\.\d+) <\.\.\. (\w+) resumed>`)
	traceTook    = regexp.MustCompile(`<(\d+\.\d+)>$`)
)

// readTrace waits until strace has logged the process's exit, then parses the trace.
func readTrace(t *testing.T, path string, pid int) (calls trace) {
	t.Helper()
	var text []byte
	eventually(t, func() (bool, string) {
		var err error
		if text, err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
		end := regexp.MustCompile(fmt.Sprintf(`(?m)^%d +\d+\.\d+ \+\+\+ exited with`, pid))
		return end.Match(text), "trace has no exit line"
	})
	seconds := func(s string) float64 {
		v, err := strconv.ParseFloat(s, 64)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	open := make(map[string]int) // unfinished call by thread
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if m := traceResumed.FindStringSubmatch(line); m != nil {
			if i, ok := open[m[1]]; ok && calls[i].name == m[3] {
				calls[i].ended = seconds(m[2])
				calls[i].arguments += line
				delete(open, m[1])
			}
			continue
		}
		m := traceCall.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		call := tracedCall{name: m[3], arguments: m[4], began: seconds(m[2])}
		if took := traceTook.FindStringSubmatch(line); took != nil {
			call.ended = call.began + seconds(took[1])
		} else {
			open[m[1]] = len(calls)
		}
		calls = append(calls, call)
	}
	return calls
}

// writesTo returns the writes to a client that stayed connected until the process exited. The
// client's port alone does not identify it: the kernel also gives that port to connections to other
// listeners, and may have given it to an earlier connection to the same listener.
func (t trace) writesTo(client net.Conn, connected time.Time) (calls trace) {
	socket := fmt.Sprintf("[%s->%s]", client.RemoteAddr(), client.LocalAddr())
	since := float64(connected.UnixMicro()) / 1e6
	for _, call := range t {
		if call.began >= since && strings.Contains(call.arguments, socket) {
			calls = append(calls, call)
		}
	}
	return calls
}

// durable returns when an fdatasync first completed on a file to which text had been written, or
// an asynchronous write of text with RWF_DSYNC. A broker has one such write in flight.
func (t trace) durable(text string) (at float64, ok bool) {
	written, submitted := map[string]float64{}, false
	for _, call := range t {
		name, isFile := fileOf(call)
		ended, isWritten := written[name]
		switch {
		case call.name == "io_submit":
			submitted = strings.Contains(call.arguments, "aio_rw_flags=RWF_DSYNC") && strings.Contains(call.arguments, text)
		case call.name == "io_getevents":
			if submitted && strings.Contains(call.arguments, ") = 1 <") && (!ok || call.ended < at) {
				at, ok = call.ended, true
			}
		case !isFile || call.ended == 0:
		case !isWritten && strings.HasPrefix(call.name, "pwrite") && strings.Contains(call.arguments, text):
			written[name] = call.ended
		case isWritten && call.name == "fdatasync" && call.began >= ended && (!ok || call.ended < at):
			at, ok = call.ended, true
		}
	}
	return at, ok
}

// fileOf returns the path that strace prints after a call's file descriptor.
func fileOf(call tracedCall) (name string, ok bool) {
	_, rest, ok := strings.Cut(call.arguments, "</")
	if !ok {
		return "", false
	}
	name, _, ok = strings.Cut(rest, ">")
	return name, ok
}

// Regression test for redpanda-data/redpanda issue 9718. When each fsync of one follower takes 120
// ms, acks=all does not wait for that follower, even with min.insync.replicas=2.
func TestSlowFollowerDiskDoesNotDelayProduce(t *testing.T) {
	t.Parallel()
	const (
		slow, late = 2, 120 * time.Millisecond
		batches    = 100
	)
	tracer := strace(t)
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}, Wrapper: func(node int) []string {
		if node != slow {
			return nil
		}
		return []string{tracer, "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fdatasync,io_submit", "-e", "signal=none",
			"-e", fmt.Sprintf("inject=fdatasync,io_submit:delay_exit=%d", late.Microseconds())}
	}})
	for _, minInSync := range []string{"1", "2"} {
		var topic rawclient.Topic
		leader := slow
		for leader == slow {
			topic = replicatedTopic(t, c, map[string]string{"min.insync.replicas": minInSync})
			leader = leaderOf(t, c, topic)
		}
		p := newClusterProducer(t, c, topic)
		conn := dialNode(t, c, leader)
		var took []time.Duration
		for range batches {
			began := time.Now()
			p.store(t, conn)
			took = append(took, time.Since(began))
		}
		median, p96 := stats.Median(took), stats.Percentile(took, 96)
		t.Logf("min.insync.replicas=%s: median %v, p96 %v", minInSync, median, p96)
		if median > late/4 || p96 > late {
			tooSlow(t, "min.insync.replicas=%s: produce latency with a slow follower disk = %v (p96 %v)", minInSync, median, p96)
		}
		awaitFullISR(t, c, topic)
		p.mustHold(t)
	}
}

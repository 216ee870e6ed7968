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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// strace is the path of that program.
func strace(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("strace")
	if err != nil {
		t.Fatal("strace is not installed: run `apt-get install strace` (Debian, Ubuntu)")
	}
	return path
}

// Acknowledged before it is on disk (nats-io/nats-server issue 7564): the answer left, and the disk was to follow within two
// minutes. Right is, as the kernel sees it: before the leader writes an answer to its client, an fdatasync of the file that a
// node has written the batch to has ended, on two of three nodes, and on all three where min.insync.replicas=3 asks for that.
func TestAnsweredFromTheDisks(t *testing.T) {
	traces := t.TempDir()
	path := func(node int) string { return filepath.Join(traces, fmt.Sprintf("node-%d", node+1)) }
	tracer := strace(t)
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Wrapper: func(node int) []string {
		return []string{tracer, "-D", "-f", "--seccomp-bpf", "-ttt", "-T", "-yy", "-s", "300", "-o", path(node),
			"-e", "trace=pwrite64,pwritev,pwritev2,fdatasync,fsync,write,writev,sendto,sendmsg", "-e", "signal=none"}
	}})
	type scene struct {
		minInSync, leader int
		client            string // its address
		payloads          []string
	}
	var scenes []scene
	for _, minInSync := range []int{1, 3} {
		const batches = 25
		topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": strconv.Itoa(minInSync)})
		s := scene{minInSync: minInSync, leader: leaderOf(t, c, topic)}
		tcp, err := net.Dial("tcp", c.Addr(s.leader))
		if err != nil {
			t.Fatal(err)
		}
		conn := rawclient.New(tcp, rawclient.Options{Timeout: patience})
		defer conn.Close()
		s.client = tcp.LocalAddr().String()
		for i := range batches {
			text := fmt.Sprintf("[payment %d with %d]", i, minInSync)
			s.payloads = append(s.payloads, text)
			if a := produce(t, conn, topic, rawclient.Plain([]byte(text)).Bytes()); a.Code != 0 {
				t.Fatalf("answer %+v", a)
			}
		}
		scenes = append(scenes, s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := c.Terminate(ctx); err != nil {
		t.Fatal(err)
	}
	var nodes []trace
	for node := range c.Nodes() {
		nodes = append(nodes, readTrace(t, path(node), c.Node(node).PID()))
	}
	for _, s := range scenes {
		answers := nodes[s.leader].writesTo(s.client)
		if len(answers) != len(s.payloads) {
			t.Fatalf("the leader wrote %d times to its client, want once for each of %d answers", len(answers), len(s.payloads))
		}
		for i, text := range s.payloads {
			var onDisk int
			for node, n := range nodes {
				if durable, ok := n.durable(text); ok && durable <= answers[i].begun {
					onDisk++
				} else if !ok && node == s.leader {
					t.Fatalf("no write and sync of %q is seen on the leader", text)
				}
			}
			if onDisk < max(2, s.minInSync) {
				t.Errorf("%q was answered when %d disks had it, want %d", text, onDisk, max(2, s.minInSync))
			}
		}
	}
}

// trace is what one process has asked of the kernel, in order of the beginnings.
type trace []syscallSeen

// syscallSeen is one call. The times are seconds of the machine's clock.
type syscallSeen struct {
	name, arguments string
	begun, ended    float64
}

var (
	traceCall    = regexp.MustCompile(`^(\d+) +(\d+\.\d+) (\w+)\((.*)$`)
	traceResumed = regexp.MustCompile(`^(\d+) +(\d+\.\d+) <\.\.\. (\w+) resumed>`)
	traceTook    = regexp.MustCompile(`<(\d+\.\d+)>$`)
)

// readTrace reads what strace has written, when the process has ended.
func readTrace(t *testing.T, path string, pid int) (calls trace) {
	t.Helper()
	var text []byte
	eventually(t, func() (bool, string) {
		var err error
		if text, err = os.ReadFile(path); err != nil {
			t.Fatal(err)
		}
		end := regexp.MustCompile(fmt.Sprintf(`(?m)^%d +\d+\.\d+ \+\+\+ exited with`, pid))
		return end.Match(text), "the trace has no end"
	})
	seconds := func(s string) float64 {
		v, err := strconv.ParseFloat(s, 64)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	open := make(map[string]int) // by thread: the call that goes on
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if m := traceResumed.FindStringSubmatch(line); m != nil {
			if i, ok := open[m[1]]; ok && calls[i].name == m[3] {
				calls[i].ended = seconds(m[2])
				delete(open, m[1])
			}
			continue
		}
		m := traceCall.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		call := syscallSeen{name: m[3], arguments: m[4], begun: seconds(m[2])}
		if took := traceTook.FindStringSubmatch(line); took != nil {
			call.ended = call.begun + seconds(took[1])
		} else {
			open[m[1]] = len(calls)
		}
		calls = append(calls, call)
	}
	return calls
}

// writesTo are the writes to a client with this address.
func (t trace) writesTo(client string) (calls trace) {
	for _, call := range t {
		if call.name != "fdatasync" && strings.Contains(call.arguments, "->"+client+"]") {
			calls = append(calls, call)
		}
	}
	return calls
}

// durable says when a file to which this process has written a text was synced first.
func (t trace) durable(text string) (at float64, ok bool) {
	var file string
	var written float64
	for _, call := range t {
		name, isFile := fileOf(call)
		switch {
		case !isFile:
		case file == "" && strings.HasPrefix(call.name, "pwrite") && strings.Contains(call.arguments, text):
			file, written = name, call.ended
		case file == name && call.name == "fdatasync" && call.begun >= written && call.ended != 0:
			return call.ended, true
		}
	}
	return 0, false
}

// fileOf is the file of a call, as strace shows it behind the descriptor.
func fileOf(call syscallSeen) (name string, ok bool) {
	_, rest, ok := strings.Cut(call.arguments, "</")
	if !ok {
		return "", false
	}
	name, _, ok = strings.Cut(rest, ">")
	return name, ok
}

// The disk of one follower is slow (redpanda-data/redpanda issue 9718): each of its syncs takes a good tenth of a second. What is
// stored with acks=all does not wait for it, also where two replicas must have it.
func TestSlowDiskOfAFollower(t *testing.T) {
	const (
		slow, late = 2, 120 * time.Millisecond
		batches    = 100
	)
	tracer := strace(t)
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Wrapper: func(node int) []string {
		if node != slow {
			return nil
		}
		return []string{tracer, "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fdatasync", "-e", "signal=none",
			"-e", fmt.Sprintf("inject=fdatasync:delay_exit=%d", late.Microseconds())}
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
			begun := time.Now()
			p.store(t, conn)
			took = append(took, time.Since(begun))
		}
		median, p95 := quantile(took, 50), quantile(took, 95)
		t.Logf("min.insync.replicas=%s: median %v, p95 %v", minInSync, median, p95)
		if median > late/4 || p95 > late {
			t.Errorf("min.insync.replicas=%s: a batch takes %v (p95 %v) while the disk of one follower is slow", minInSync, median, p95)
		}
		awaitWhole(t, c, topic)
		p.mustHold(t)
	}
}

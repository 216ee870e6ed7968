//go:build integration

package brokerproc

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// echo starts an echo server and returns its address.
func echo(t *testing.T) string {
	t.Helper()
	l := ostest.Listen(t)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(conn, conn)
				_ = conn.Close()
			}()
		}
	}()
	return l.Addr().String()
}

// linked returns links between three nodes and a connection from node 0 to node 1.
func linked(t *testing.T) (*Links, net.Conn) {
	t.Helper()
	l, err := newLinks([]string{echo(t), echo(t), echo(t)}, func(net.Conn) (int, error) { return 0, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	conn, err := net.Dial("tcp", l.Addr(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return l, conn
}

func send(t *testing.T, conn net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(conn, text); err != nil {
		t.Fatal(err)
	}
}

func expect(t *testing.T, conn net.Conn, text string) {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	got := make([]byte, len(text))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != text {
		t.Fatalf("read %q, %v, want %q", got, err, text)
	}
}

// expectSilence checks that nothing arrives for a moment.
func expectSilence(t *testing.T, conn net.Conn) {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(30 * time.Millisecond))
	if n, err := conn.Read(make([]byte, 1)); n > 0 || err == nil {
		t.Fatalf("read over a cut link = %d bytes, %v, want a timeout", n, err)
	}
}

func TestCutLinkBlocksEitherDirection(t *testing.T) {
	l, conn := linked(t)
	send(t, conn, "one")
	expect(t, conn, "one")
	for name, cut := range map[string]func(){
		"there":           func() { l.Set(0, 1, Condition{Cut: true}) },
		"back":            func() { l.Set(1, 0, Condition{Cut: true}) },
		"source isolated": func() { l.Isolate(0) },
		"target isolated": func() { l.Isolate(1) },
		"both isolated":   func() { l.Isolate(0); l.Isolate(1) },
	} {
		cut()
		send(t, conn, name)
		expectSilence(t, conn)
		l.Heal(0)
		l.Heal(1)
		expect(t, conn, name)
	}
	l.Isolate(2)
	send(t, conn, "two")
	expect(t, conn, "two") // the link between nodes 0 and 1 is unaffected
}

// A connection opened over a cut link works once the link heals. Reset closes connections.
func TestCutLinkDelaysConnectAndResetCloses(t *testing.T) {
	l, conn := linked(t)
	send(t, conn, "one")
	expect(t, conn, "one")
	l.Isolate(1)
	late, err := net.Dial("tcp", l.Addr(1))
	if err != nil {
		t.Fatal(err)
	}
	defer late.Close()
	send(t, late, "late")
	expectSilence(t, late)
	l.Heal(1)
	expect(t, late, "late")
	l.Reset(0)
	_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("read succeeded on a reset connection")
	}
}

func TestSlowLinkDelaysData(t *testing.T) {
	l, conn := linked(t)
	for _, c := range []Condition{{Delay: 40 * time.Millisecond}, {BytesPerSecond: 50}} {
		l.Slow(1, c)
		began := time.Now()
		send(t, conn, "x")
		expect(t, conn, "x")
		send(t, conn, "y")
		expect(t, conn, "y")
		if took := time.Since(began); took < 20*time.Millisecond {
			t.Errorf("%+v: two round trips took %v, want at least 20ms", c, took)
		}
	}
}

// The write is larger than the buffers of the sockets and of an ordinary link.
func TestLargeWindowDoesNotLimitBytesInFlight(t *testing.T) {
	links, conn := linked(t)
	links.Set(0, 1, Condition{Delay: time.Hour, LargeWindow: true})
	if err := conn.SetWriteDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if n, err := conn.Write(make([]byte, 32<<20)); err != nil {
		t.Fatalf("the link took only %d bytes: %v", n, err)
	}
}

// A lost large packet stalls its own connection and direction, including later small writes.
func TestLargePacketStallsOnlyItsConnection(t *testing.T) {
	l, conn := linked(t)
	large := strings.Repeat("x", 101)
	l.Set(0, 1, Condition{PacketBytesMax: 100})
	send(t, conn, large[:100])
	expect(t, conn, large[:100])
	send(t, conn, large)
	send(t, conn, "small")
	other, err := net.Dial("tcp", l.Addr(1))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	send(t, other, "other")
	expect(t, other, "other")
	for l.Traffic(0, 1).Stalls == 0 {
		expectSilence(t, conn)
	}
	expectSilence(t, conn)
	l.Heal(1)
	expect(t, conn, large+"small")
	if there, back := l.Traffic(0, 1), l.Traffic(1, 0); there.Stalls != 1 || back.Stalls != 0 || there.Bytes < 100 {
		t.Errorf("traffic = %+v there and %+v back, want at least 100 bytes and one stall, there", there, back)
	}
}

func TestMetricsSumSelectsByNameAndLabels(t *testing.T) {
	m := Metrics{`a{k="1",l="x"}`: 1, `a{k="2",l="x"}`: 2, `a{kk="1"}`: 4, "a_total": 8}
	for want, labels := range map[float64][]string{7: nil, 3: {`l="x"`}, 1: {`k="1"`}, 0: {`k="2"`, `l="y"`}} {
		if sum, found := m.Sum("a", labels...); sum != want || found != (want > 0) {
			t.Errorf("Sum(a, %v) = %v, %t, want %v", labels, sum, found, want)
		}
	}
}

func TestOwnerFindsDialingProcess(t *testing.T) {
	l := ostest.Listen(t)
	mine, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer mine.Close()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	other := start(t, `exec sleep 60`)
	if i, err := owner(conn, []int{-1, other.PID(), os.Getpid()}); i != 2 || err != nil {
		t.Errorf("owner = %d, %v, want 2", i, err)
	}
	if i, err := owner(conn, []int{other.PID()}); err == nil {
		t.Errorf("owner = %d, want an error", i)
	}
}

func TestClusterArguments(t *testing.T) {
	c, err := StartCluster(ClusterConfig{Binary: script(t, `echo "$*"`), Dir: t.TempDir(), Nodes: 3, Links: true, Set: []string{"a=1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	founders := strings.Join([]string{c.Links.Addr(0), c.Links.Addr(1), c.Links.Addr(2)}, ",")
	for i := range c.Nodes() {
		if _, err := c.Node(i).Wait(t.Context()); err != nil {
			t.Fatal(err)
		}
		cfg := c.Config(i)
		want := " --peer-listen " + cfg.Peer + " --founders " + founders + " --peer-advertise " + c.Links.Addr(i) + " --set a=1\n"
		if out := c.Node(i).Output(); !strings.Contains(out, "--listen "+c.Addr(i)) || !strings.Contains(out, want) {
			t.Errorf("node %d: arguments = %q, want them to contain %q", i, out, want)
		}
	}
}

func TestPauseStopsProcess(t *testing.T) {
	r, w := io.Pipe()
	b := startTo(t, `while :; do echo alive; done`, w)
	line := make([]byte, len("alive\n"))
	if _, err := io.ReadFull(r, line); err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = io.Copy(io.Discard, r) }()
	if err := b.Pause(); err != nil {
		t.Fatal(err)
	}
	if b.Exited() {
		t.Error("Exited() = true for a paused process")
	}
	if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", b.PID())); err == nil && !strings.Contains(string(stat), ") T ") {
		t.Errorf("process state = %s, want T (stopped)", stat)
	}
	if err := b.Resume(); err != nil {
		t.Fatal(err)
	}
	if err := b.Pause(); err != nil {
		t.Fatal(err)
	}
	if err := b.Kill(); err != nil || !b.Exited() {
		t.Errorf("kill paused process: %v", err)
	}
}

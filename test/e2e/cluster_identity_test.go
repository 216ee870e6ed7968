//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// mustServe waits until the cluster stores a batch.
func mustServe(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, down ...int) {
	t.Helper()
	var id batch.ProducerID = -1
	eventually(t, func() (bool, string) {
		conn, err := rawclient.Dial(c.Addr(leaderOf(t, c, topic, down...)), rawclient.Options{Timeout: 5 * time.Second})
		if err != nil {
			return false, err.Error()
		}
		defer conn.Close()
		if id == -1 {
			if id, _, err = conn.InitProducerID(); err != nil {
				return false, err.Error()
			}
		}
		a, err := conn.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Idempotent(id, 0, 0, []byte("still here")).Bytes())
		return err == nil && a.Code == 0, fmt.Sprintf("code %d (%s), %v", a.Code, a.Text, err)
	})
}

// awaitOutput waits until a broker's output contains text.
func awaitOutput(t *testing.T, b *brokerproc.Broker, text string) {
	t.Helper()
	eventually(t, func() (bool, string) {
		return strings.Contains(b.Output(), text), fmt.Sprintf("output does not contain %q:\n%s", text, lastLines(b.Output(), 20))
	})
}

// mustExit waits for a broker that must fail to start, and checks its exit code and message.
func mustExit(t *testing.T, b *brokerproc.Broker, code int, text string) {
	t.Helper()
	got, err := waitExit(t, b)
	if err != nil {
		_ = b.Kill()
		t.Fatal(err)
	}
	if got != code || !strings.Contains(b.Output(), text) {
		t.Errorf("exit code = %d, want %d and %q:\n%s", got, code, text, b.Output())
	}
}

// Each node in turn is started with the same command on an empty directory, while the others serve.
// The records outlive all original disks, and a retired disk is rejected when it returns.
func TestEmptiedDirectoriesAreReplaced(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	mustRun(t, c.Node(0), "kept\n", "produce", topic.Name)
	for node := range c.Nodes() {
		data := c.Config(node).Data
		noError(t, c.Node(node).Kill())
		noError(t, os.Rename(data, data+".aside"))
		noError(t, c.Start(node))
		awaitFullISR(t, c, topic)
	}
	terminate(t, c.Node(0))
	noError(t, c.StartWith(0, func(cfg *brokerproc.Config) { cfg.Data += ".aside" }))
	const exitCorrupt = 5
	mustExit(t, c.Node(0), exitCorrupt, "data directory was replaced")
	noError(t, c.Start(0))
	awaitFullISR(t, c, topic)
	if got := mustRun(t, c.Node(0), "", "consume", topic.Name, "-e"); got != "kept\n" {
		t.Errorf("records = %q, want the one that was written to the old disks", got)
	}
}

// The peer port rejects garbage, a node with different founding voters and nodes of another
// cluster. Both sides log the rejection where they can, and the cluster keeps serving.
func TestPeerPortRejectsForeignNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	for _, noise := range []string{
		"GET / HTTP/1.1\r\nHost: x\r\n\r\n", strings.Repeat("\x00", 100), strings.Repeat("\xff", 100), "\x7f", "\x16\x03\x01\x02\x00",
	} {
		conn := dialPeer(t, c, 0)
		_, _ = io.WriteString(conn, noise) // the node may close before reading all of it
		if tcp, ok := conn.(*net.TCPConn); ok {
			_ = tcp.CloseWrite()
		}
		_ = conn.SetReadDeadline(time.Now().Add(waitTimeout))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%.10q: connection was not closed", noise)
		}
	}
	awaitOutput(t, c.Node(0), "rejected peer connection")
	mustServe(t, c, topic)

	addr := freeAddr(t)
	other, err := brokerproc.Start(brokerproc.Config{
		Binary: oncemq(t), Data: filepath.Join(t.TempDir(), "data"), Peer: addr, Founders: []string{addr, c.Config(0).Peer},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Kill()
	const exitUsage = 2
	mustExit(t, other, exitUsage, "has no node with the peer address "+addr)
	mustServe(t, c, topic)

	foreign, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: oncemq(t), Dir: t.TempDir(), Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer foreign.Close()
	awaitNodes(t, foreign)
	theirs := replicatedTopic(t, foreign, nil)
	if err := foreign.Node(2).Kill(); err != nil {
		t.Fatal(err)
	}
	defer forward(t, foreign.Config(2).Peer, c.Config(2).Peer)()
	for node := range 2 {
		awaitOutput(t, foreign.Node(node), "peer handshake rejected")
	}
	awaitOutput(t, c.Node(2), "belongs to cluster")
	mustServe(t, c, topic)
	mustServe(t, foreign, theirs, 2)
	awaitFullISR(t, c, topic)
}

// dialPeer connects directly to a node's peer port, bypassing the links.
func dialPeer(t *testing.T, c *brokerproc.Cluster, node int) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", c.Config(node).Peer)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// forward proxies connections from one address to another, like a wrong DNS entry, until stop is
// called.
func forward(t *testing.T, from, to string) (stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer conn.Close()
				target, err := net.Dial("tcp", to)
				if err != nil {
					return
				}
				defer target.Close()
				var back sync.WaitGroup
				back.Go(func() {
					_, _ = io.Copy(conn, target)
					_ = conn.Close()
				})
				_, _ = io.Copy(target, conn)
				_ = target.Close()
				back.Wait()
			})
		}
	})
	return func() {
		_ = l.Close()
	}
}

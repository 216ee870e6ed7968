// Package servertest runs a Kafka server on a fake node, for tests that go through the wire
// protocol. Because it imports the server, only external test packages can use it.
package servertest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// Harness is a running server on a fake node.
type Harness struct {
	t            testing.TB
	Node         *fakenode.Node
	Server       *server.Server
	Coordinator  *coordinator.Coordinator // started only by RunWithCoordinator
	Transactions *fakenode.TransactionCoordinator
	Listener     *memnet.Listener
	Log          *LogRecorder
	Cancel       context.CancelFunc
	Done         chan error
}

// Start starts a server on node that accepts in-memory connections. The caller must call Stop.
func Start(t testing.TB, config server.Config, node *fakenode.Node) *Harness {
	t.Helper()
	l := memnet.NewListener()
	h := StartOn(t, config, node, l)
	h.Listener = l
	return h
}

// Connect starts a server on node, and opens a connection to it. The test's cleanup closes the
// connection and then stops the server.
func Connect(t testing.TB, config server.Config, node *fakenode.Node) (*Harness, *kafkatest.Client) {
	t.Helper()
	h := Start(t, config, node)
	t.Cleanup(h.Stop)

	c := h.Client()
	t.Cleanup(c.Close)
	return h, c
}

// StartOn is like Start but serves l. The caller dials l itself instead of using Client.
func StartOn(t testing.TB, config server.Config, node *fakenode.Node, l net.Listener) *Harness {
	t.Helper()
	h := &Harness{t: t, Node: node, Transactions: new(fakenode.TransactionCoordinator), Log: &LogRecorder{}, Done: make(chan error, 1)}
	log := slog.New(h.Log)
	h.Coordinator = fakenode.NewCoordinator(node, log)
	var err error
	if h.Server, err = server.New(config, node, h.Coordinator, h.Transactions, log, time.Now); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	h.Cancel = cancel
	go func() { h.Done <- h.Server.Serve(ctx, l) }()
	return h
}

// Stop stops the server and fails the test if Serve returns an error.
func (h *Harness) Stop() {
	h.t.Helper()
	h.Cancel()
	if err := <-h.Done; err != nil {
		h.t.Error(err)
	}
}

// Client opens a connection to the server. The caller must close it.
func (h *Harness) Client() *kafkatest.Client {
	return kafkatest.NewClient(h.t, h.Listener.Dial())
}

// RunWithGroups is RunWithCoordinator on a node with topics t (two partitions) and u (one).
func RunWithGroups(t *testing.T, f func(*testing.T, *Harness, *kafkatest.Client)) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	node.AddTopic("u", 1)
	RunWithCoordinator(t, server.Config{}, node, f)
}

// RunWithCoordinator is like Run, with a started group coordinator that has loaded
// __consumer_offsets.
func RunWithCoordinator(t *testing.T, config server.Config, node *fakenode.Node, f func(*testing.T, *Harness, *kafkatest.Client)) {
	Run(t, config, node, func(t *testing.T, h *Harness, c *kafkatest.Client) {
		h.Coordinator.Start()
		defer h.Coordinator.Close()
		if code := kafkatest.FindCoordinator(c, 4, "g").ErrorCode; code != 0 {
			t.Fatalf("FindCoordinator: code = %d, want 0", code)
		}
		synctest.Wait()
		f(t, h, c)
	})
}

// Run calls f in a synctest bubble with a running server on node and one client. Afterward it
// checks that nothing unexpected was logged.
func Run(t *testing.T, config server.Config, node *fakenode.Node, f func(*testing.T, *Harness, *kafkatest.Client)) {
	synctest.Test(t, func(t *testing.T) {
		h := Start(t, config, node)
		defer h.Stop()
		c := h.Client()
		defer c.Close()

		// The server reads the node while it accepts the client, and f may begin by changing the node.
		synctest.Wait()
		f(t, h, c)
		h.WantNoLog()
	})
}

// FormatMetadata checks the fixed fields of a single-broker Metadata response. It formats each
// topic as name:error and each partition as error@leader/epoch.
func FormatMetadata(t *testing.T, resp *kmsg.MetadataResponse) string {
	t.Helper()
	if len(resp.Brokers) != 1 || resp.Brokers[0].NodeID != fakenode.ID || resp.Brokers[0].Host != "broker.example" || resp.Brokers[0].Port != 9092 || resp.Brokers[0].Rack != nil {
		t.Errorf("brokers = %+v, want only the fake node", resp.Brokers)
	}
	if v := resp.Version; v >= 1 && resp.ControllerID != fakenode.ID || v >= 2 && *resp.ClusterID != fakenode.New().ClusterID() || resp.ErrorCode != 0 || resp.AuthorizedOperations != -1<<31 {
		t.Errorf("unexpected top-level fields in %+v", resp)
	}
	var s []string
	for _, topic := range resp.Topics {
		name := "null"
		if topic.Topic != nil {
			name = *topic.Topic
		}
		line := fmt.Sprintf("%s:%d", name, topic.ErrorCode)
		for i, p := range topic.Partitions {
			if p.Partition != int32(i) || !slices.Equal(p.Replicas, []int32{fakenode.ID}) || !slices.Equal(p.ISR, p.Replicas) || len(p.OfflineReplicas) > 0 {
				t.Errorf("unexpected partition %+v", p)
			}
			line += fmt.Sprintf(" %d@%d/%d", p.ErrorCode, p.Leader, p.LeaderEpoch)
		}
		if v := resp.Version; topic.IsInternal || topic.AuthorizedOperations != -1<<31 || v >= 10 && topic.ErrorCode == 0 && topic.TopicID != kafkatest.TopicID(name) {
			t.Errorf("unexpected flags or ID in %+v", topic)
		}
		s = append(s, line)
	}
	return strings.Join(s, ", ")
}

// FranzClient returns a franz-go client of the server. The caller must close it.
func (h *Harness) FranzClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	dial := func(context.Context, string, string) (net.Conn, error) { return h.Listener.Dial(), nil }
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers("broker.example:9092"), kgo.Dialer(dial))...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

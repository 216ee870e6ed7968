package oncemqtest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// waitTimeout limits each wait for the cluster. Waits take milliseconds unless a fault prevents
// progress.
const waitTimeout = time.Minute

var errTimeout = fmt.Errorf("timed out after %v", waitTimeout)

// Cluster is a running cluster of one or more nodes, which are numbered by node ID, from 1.
//
// Its methods may be called from any goroutine, and wait for at most a minute. A method that fails,
// for example on an unknown node ID, marks the test as failed with t.Errorf and returns zero
// values. It panics instead if there is no test to fail: on a cluster from [New], or after the
// test's end.
type Cluster struct {
	local *localcluster.Cluster
	// helper is t.Helper, so that a failure is reported at the line that called the method.
	helper func()

	mu sync.Mutex
	t  testing.TB // nil without a running test
}

// Start starts a cluster and returns when it serves clients, or ends the test with t.Fatalf. The
// cluster is closed when the test and its subtests have finished. If the test has failed, the last
// 64 KiB of the brokers' log are added to its output.
func Start(t testing.TB, options ...Option) *Cluster {
	t.Helper()
	log := new(logTail)
	c := &Cluster{t: t, helper: t.Helper}
	if err := c.start(slog.New(slog.NewTextHandler(log, nil)), options); err != nil {
		logBrokers(t, log)
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		t.Helper()
		if err := c.Close(); err != nil {
			t.Errorf("%v", err)
		}
		c.mu.Lock()
		c.t = nil
		c.mu.Unlock()
		if t.Failed() {
			logBrokers(t, log)
		}
	})
	return c
}

func logBrokers(t testing.TB, log *logTail) {
	t.Helper()
	if text := log.String(); text != "" {
		t.Logf("oncemqtest: broker log:\n%s", text)
	}
}

// New is [Start] for code without a testing.TB, such as TestMain or an example. The brokers' log is
// discarded. The caller must call [Cluster.Close].
func New(options ...Option) (*Cluster, error) {
	c := &Cluster{helper: func() {}}
	if err := c.start(nil, options); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(logger *slog.Logger, options []Option) (err error) {
	cfg := localcluster.Config{Nodes: 1, Settings: map[string]string{}, NoSync: true, Logger: logger}
	for _, o := range options {
		if o.apply != nil {
			o.apply(&cfg)
		}
	}
	if err := localcluster.CheckNodes(cfg.Nodes); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errTimeout)
	defer cancel()
	if c.local, err = localcluster.Start(ctx, cfg); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	return nil
}

// Close kills all nodes and removes their data. It returns an error if the data cannot be removed,
// or if a node has failed on its own, for example after a disk error. Later calls return the first
// result. A cluster from [Start] needs it only before a deferred check for leaked goroutines, which
// runs before the test's cleanup.
func (c *Cluster) Close() error {
	if err := c.local.Close(); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	return nil
}

// Addrs returns the nodes' addresses as HOST:PORT, for a client's bootstrap servers. The address of
// node n is at index n-1, and does not change when the node restarts.
func (c *Cluster) Addrs() []string { return c.local.Addrs() }

// BootstrapServers returns [Cluster.Addrs] separated by commas, as a value for bootstrap.servers.
func (c *Cluster) BootstrapServers() string { return strings.Join(c.Addrs(), ",") }

// call runs the body of an exported method, with a context that limits its waits, and reports its
// error. method names the call.
func (c *Cluster) call(method string, body func(context.Context) error) {
	c.helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errTimeout)
	defer cancel()
	err := body(ctx)
	if err == nil {
		return
	}
	c.mu.Lock() // keeps the test from ending before it has the error
	defer c.mu.Unlock()
	if c.t == nil {
		panic(fmt.Errorf("oncemqtest: %s: %w", method, err))
	}
	c.t.Errorf("oncemqtest: %s: %v", method, err)
}

// Option configures a cluster. If options conflict, the last one wins.
type Option struct{ apply func(*localcluster.Config) }

// Nodes sets the number of nodes, from 1 to 7. The default is 1. Three nodes keep serving while one
// is down.
func Nodes(n int) Option {
	return Option{func(cfg *localcluster.Config) { cfg.Nodes = n }}
}

// Setting sets a broker setting on all nodes, by its Kafka name, such as "num.partitions" or
// "min.insync.replicas". `oncemq help serve` lists them. An unknown name or an invalid value fails
// the start. Setting("transactions.enable", "true") turns transactions on.
func Setting(name, value string) Option {
	return Option{func(cfg *localcluster.Config) { cfg.Settings[name] = value }}
}

// Stop shuts a node down as SIGTERM does: the node transfers its leaderships and completes the
// requests in flight, for up to 10 seconds. Connections to it are then refused. Stopping a node
// that is down does nothing.
func (c *Cluster) Stop(node int) {
	c.helper()
	c.call(fmt.Sprintf("Stop(%d)", node), func(context.Context) error { return c.local.Stop(node) })
}

// Kill crashes a node as kill -9 does: its connections break, and it sends and writes nothing more.
// The other nodes elect new leaders, and [Cluster.Restart] recovers its logs. Killing a node that
// is down does nothing.
func (c *Cluster) Kill(node int) {
	c.helper()
	c.call(fmt.Sprintf("Kill(%d)", node), func(context.Context) error { return c.local.Kill(node) })
}

// Restart starts a node again with its address and data, after a [Cluster.Stop] if it is running.
// It returns when the node serves clients. If the running nodes are no majority, it returns at
// once, and the node serves when enough others have been restarted.
func (c *Cluster) Restart(node int) {
	c.helper()
	c.call(fmt.Sprintf("Restart(%d)", node), func(ctx context.Context) error { return c.local.Restart(ctx, node) })
}

// Slow delays each fsync of a running node, and with it the node's acknowledgments. A delay of 0
// ends that and releases the fsyncs that are waiting, and so do Stop, Kill and Restart.
//
// A slow leader delays its producers, but with a delay of about a second or more it hands over to a
// faster replica if there is one. A slow follower of three replicas delays producers only if
// min.insync.replicas is 3. Once it has left the ISR, new batches then get NOT_ENOUGH_REPLICAS.
func (c *Cluster) Slow(node int, delay time.Duration) {
	c.helper()
	c.call(fmt.Sprintf("Slow(%d, %v)", node, delay), func(context.Context) error { return c.local.Slow(node, delay) })
}

// DropNextProduceResponse loses the next acknowledgment of any node: the broker stores the batch,
// and then closes the connection in place of the response. A producer that retries writes the batch
// twice unless it is idempotent.
//
// Each call drops one more response. Requests with acks=0 and responses that report only errors do
// not count.
func (c *Cluster) DropNextProduceResponse() {
	c.helper()
	c.call("DropNextProduceResponse()", func(context.Context) error {
		c.local.DropNextProduceResponse()
		return c.local.Err()
	})
}

// DroppedProduceResponses returns the number of responses that were dropped so far, so that a test
// can check that its fault has happened.
func (c *Cluster) DroppedProduceResponses() int { return c.local.DroppedProduceResponses() }

// Record is a record that the cluster has committed. The caller owns its slices.
type Record struct {
	Partition int32
	Offset    int64
	// Timestamp is the producer's, in whole milliseconds. It is zero if the record has none.
	Timestamp time.Time
	// Key and Value are nil if they are null.
	Key, Value []byte
	Headers    []Header
}

// Header is a header of a [Record]. Keys may repeat.
type Header struct {
	Key   string
	Value []byte
}

// CreateTopic creates a topic and returns when each of its partitions has a leader. The replication
// factor is default.replication.factor: 3, or the number of nodes if that is lower. CreateTopic
// fails if the topic exists.
func (c *Cluster) CreateTopic(name string, partitions int) {
	c.helper()
	c.call(fmt.Sprintf("CreateTopic(%q, %d)", name, partitions), func(ctx context.Context) error {
		return c.local.CreateTopic(ctx, name, partitions, nil)
	})
}

// CreateTopicWithConfigs is [Cluster.CreateTopic] for a topic with configs, such as "dedup.by" or
// "cleanup.policy". It fails on an unknown name or an invalid value.
func (c *Cluster) CreateTopicWithConfigs(name string, partitions int, configs map[string]string) {
	c.helper()
	c.call(fmt.Sprintf("CreateTopicWithConfigs(%q, %d)", name, partitions), func(ctx context.Context) error {
		return c.local.CreateTopic(ctx, name, partitions, configs)
	})
}

// IdempotencyKeys returns the configs that `oncemq topic create --idempotency-keys` sets, for
// [Cluster.CreateTopicWithConfigs]. The topic then stores one record for each value of the header
// idempotency-key, in whichever partition, and rejects a conflict and a record without that header.
// The caller may change the map.
func IdempotencyKeys() map[string]string { return settings.RecommendedKeys() }

// Leader returns the ID of the node that leads a partition, and waits for an election if necessary.
// It fails if the partition does not exist, or unless a majority of the nodes and of the
// partition's replicas is running.
func (c *Cluster) Leader(topic string, partition int32) (node int) {
	c.helper()
	c.call(fmt.Sprintf("Leader(%q, %d)", topic, partition), func(ctx context.Context) (err error) {
		node, err = c.local.Leader(ctx, topic, partition)
		return err
	})
	return node
}

// Records returns the records that a consumer would read from a topic now, ordered by partition and
// offset. They include every record that was acknowledged. Of transactions, they show
// what read_committed does, so a commit appears a moment after it has returned. Records waits as
// [Cluster.Leader] does, and holds the whole topic in memory. It fails if the topic does not exist,
// so call [Cluster.CreateTopic] first in a test that polls or that expects no records.
func (c *Cluster) Records(topic string) (records []Record) {
	c.helper()
	c.call(fmt.Sprintf("Records(%q)", topic), func(ctx context.Context) error {
		stored, err := c.local.Records(ctx, topic)
		for _, s := range stored {
			r := Record{Partition: s.Partition, Offset: s.Offset, Timestamp: s.Timestamp, Key: s.Key, Value: s.Value}
			for _, h := range s.Headers {
				r.Headers = append(r.Headers, Header(h))
			}
			records = append(records, r)
		}
		return err
	})
	return records
}

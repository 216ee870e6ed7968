package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// requestTimeout limits the wait for a response that depends only on the broker.
const requestTimeout = 10 * time.Second

var timeouts = adminclient.Timeouts{Request: requestTimeout, Leader: optionalTimeout, Retry: requestTimeout}

// topicPartition identifies a partition.
type topicPartition = adminclient.TopicPartition

// metadataMinAge is the minimum time between metadata refreshes. It limits how long a client stalls
// after its broker is back.
const metadataMinAge = time.Second

// DefaultBroker is the default listen address of `oncemq serve`.
const DefaultBroker = "127.0.0.1:9092"

// Brokers says where a command connects, and how.
type Brokers struct {
	Addresses []string               // HOST:PORT
	Security  *clientsecurity.Config // nil for plaintext
	// Flags select the same connection in a command that an error suggests.
	Flags string
}

// startingAt returns b with its addresses rotated.
func (b Brokers) startingAt(i int) Brokers {
	b.Addresses = slices.Concat(b.Addresses[i:], b.Addresses[:i])
	return b
}

// connection is a client of a cluster that has responded at least once.
type connection struct {
	*adminclient.Client
	// brokers and reach let a second client connect and report as the first does.
	brokers Brokers
	reach   *reachability
}

// connectToNodes is connect for a command that sends requests to particular nodes. It also checks
// the advertised address of the broker that responds.
func connectToNodes(ctx context.Context, brokers Brokers, n *reporter, options ...kgo.Opt) (*connection, error) {
	first, node, err := firstResponder(ctx, brokers.probe, brokers.Addresses)
	if err != nil {
		return nil, err
	}
	if err := checkAdvertised(ctx, brokers.probe, brokers.Addresses[first], node); err != nil {
		return nil, err
	}
	return newConnection(ctx, brokers.startingAt(first), n, options...)
}

// connect creates a client and waits until a bootstrap broker responds, which is enough for
// Metadata requests. The client then reconnects by itself and reports connection problems to n.
func connect(ctx context.Context, brokers Brokers, n *reporter, options ...kgo.Opt) (*connection, error) {
	first, _, err := firstResponder(ctx, brokers.probe, brokers.Addresses)
	if err != nil {
		return nil, err
	}
	return newConnection(ctx, brokers.startingAt(first), n, options...)
}

// newConnection creates a client and gets the list of nodes, asking brokers in order.
func newConnection(ctx context.Context, brokers Brokers, n *reporter, options ...kgo.Opt) (*connection, error) {
	reach := &reachability{reporter: n, security: brokers.Security, reachable: make(map[string]bool)}
	// A retried metadata request must not be served from the client's cache.
	options = append([]kgo.Opt{kgo.SeedBrokers(brokers.Addresses...), kgo.WithHooks(reach), kgo.MetadataMinAge(adminclient.RetryInterval)}, options...)
	client, err := kgo.NewClient(append(brokers.Security.Options(), options...)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		client.Close()
		return nil, connectError([]string{strings.Join(brokers.Addresses, ", ")}, []error{err})
	}
	reach.arm()
	return &connection{adminclient.New(client, timeouts), brokers, reach}, nil
}

func (c *connection) close() { c.Kafka.Close() }

// reachability reports once when a broker becomes unreachable, and once when it is back.
type reachability struct {
	reporter *reporter
	security *clientsecurity.Config

	mu    sync.Mutex
	armed bool
	// reachable has the result of the last attempt for each address that a broker has had.
	reachable map[string]bool
	// refusals counts the attempts in a row that an address has refused for TLS or SASL.
	refusals map[string]int
	// gaveUp, if not nil, is called when that number reaches refusalsMax.
	gaveUp func(error)
}

// refusalsMax outlasts a node that has not learned of a new password yet.
const refusalsMax = 5

// untilRefused returns a context that ends when a broker keeps refusing the client, with that as its
// cause. The client itself would retry forever.
func (r *reachability) untilRefused(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusals, r.gaveUp = make(map[string]int), cancel
	return ctx, func() { cancel(nil) }
}

var _ kgo.HookBrokerConnect = (*reachability)(nil)

func (r *reachability) arm() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.armed = true
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (r *reachability) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.armed && err != nil || errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return
	}
	if conn != nil && adminclient.TimedOut(err) {
		err = errSilent
	}
	address := net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port)))
	wasReachable, tried := r.reachable[address]
	r.reachable[address] = err == nil
	refusal := r.security.Classify(err)
	if refusal == nil {
		delete(r.refusals, address)
	} else if r.gaveUp != nil {
		r.refusals[address]++
		if r.refusals[address] == refusalsMax {
			r.gaveUp(fmt.Errorf("cannot connect to broker %s: %w", address, refusal))
		}
	}
	switch {
	case err == nil:
		if tried && !wasReachable {
			r.reporter.printf("broker %s is reachable again", address)
		}
	case refusal != nil:
		if !tried || wasReachable {
			r.reporter.printf("cannot connect to broker %s: %v", address, refusal)
		}
	case !tried && meta.NodeID >= 0 && !errors.Is(err, errSilent): // bootstrap brokers have negative IDs
		r.reporter.printf("broker %s is unreachable (%s); retrying; if node %d is running, check its --advertise",
			address, adminclient.NetworkCause(err), meta.NodeID)
	case !tried || wasReachable:
		r.reporter.printf("broker %s is unreachable (%s); retrying", address, adminclient.NetworkCause(err))
	}
}

// lookupTopic returns a topic's metadata without auto-creating the topic.
func (c *connection) lookupTopic(ctx context.Context, topic string) (kadm.TopicDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	details, err := adminclient.Hedged(ctx, func(ctx context.Context) (kadm.TopicDetails, error) { return c.Admin.ListTopics(ctx, topic) })
	if errors.Is(err, context.Canceled) {
		err = ErrInterrupted
	}
	if err != nil {
		return kadm.TopicDetail{}, fmt.Errorf("get metadata of topic %s: %w", topic, err)
	}
	detail, ok := details[topic]
	switch {
	case !ok || errors.Is(detail.Err, kerr.UnknownTopicOrPartition):
		return detail, noTopicError(topic)
	case errors.Is(detail.Err, kerr.LeaderNotAvailable):
		return detail, adminclient.ErrNoLeader
	case detail.Err != nil:
		return detail, fmt.Errorf("get metadata of topic %s: %w", topic, detail.Err)
	}
	return detail, nil
}

// selectPartitions returns partition if the topic has it, or all partitions in order for
// AnyPartition.
func selectPartitions(topic kadm.TopicDetail, partition int32) ([]int32, error) {
	if partition == AnyPartition {
		return slices.Sorted(maps.Keys(topic.Partitions)), nil
	}
	if _, ok := topic.Partitions[partition]; ok {
		return []int32{partition}, nil
	}
	if len(topic.Partitions) == 1 {
		return nil, fmt.Errorf("topic %s has no partition %d: its only partition is 0", topic.Topic, partition)
	}
	return nil, fmt.Errorf("topic %s has no partition %d: its partitions are 0 to %d", topic.Topic, partition, len(topic.Partitions)-1)
}

// span is the offset range [begin, end) of a partition.
type span struct {
	begin, end int64
	epoch      int32 // epoch of the leader that reported end
}

// withRetry is adminclient.Retry for requestTimeout.
func withRetry[R any](ctx context.Context, request func(context.Context) (R, error)) (R, error) {
	return adminclient.Retry(ctx, requestTimeout, request)
}

package txnload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The wait before a retry doubles from minBackoff to maxBackoff.
const minBackoff, maxBackoff = 2 * time.Millisecond, 200 * time.Millisecond

var errNoResult = errors.New("the response has no result for the request")

// route names the broker that a request goes to: a coordinator, or else a partition's leader.
type route struct {
	key       string // the transactional ID or the group; "" for a leader
	kind      int8   // FindCoordinator's key type
	partition int32
}

func leaderOf(partition int32) route         { return route{partition: partition} }
func groupCoordinator(name string) route     { return route{key: name} }
func transactionCoordinator(id string) route { return route{key: id, kind: 1} }

// client sends requests to their brokers and repeats them. franz-go only provides the connections,
// the login and the version negotiation, and closes a connection whose request has timed out. Its
// own transactions would hide the retries, and recover from errors in ways of their own.
//
// A client is used by one goroutine.
type client struct {
	conns   *kgo.Client
	topic   rawclient.Topic // its ID is known once a leader was looked up
	timeout time.Duration
	nodes   map[route]int32
	// attempts counts how often the last call has sent its request.
	attempts int
}

// newClient returns a client that connects with dial. An old one has the versions of Java 3.9.
func newClient(o Options, dial clientsecurity.DialFunc, old bool) (*client, error) {
	options := append(slices.Clip(o.Client), kgo.Dialer(dial))
	if old {
		versions := kversion.V3_9_0()
		versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3) // later ones are for brokers
		options = append(options, kgo.MaxVersions(versions))
	}
	conns, err := kgo.NewClient(options...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return &client{conns: conns, topic: rawclient.Topic{Name: o.Topic}, timeout: o.Timeout, nodes: make(map[route]int32)}, nil
}

// isFatal reports whether err is a broker's rejection that a retry would get too.
func isFatal(err error) bool {
	code, ok := errors.AsType[*kerr.Error](err)
	// A new leader may not serve the offset of a fetch yet.
	return ok && !code.Retriable && code != kerr.ConcurrentTransactions && code != kerr.OffsetOutOfRange
}

// isFenced reports whether err says that the producer's epoch is outdated.
func isFenced(err error) bool {
	return errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch)
}

// isWait reports whether err asks for a retry at the same broker.
func isWait(err error) bool {
	return errors.Is(err, kerr.ConcurrentTransactions) || errors.Is(err, kerr.UnstableOffsetCommit)
}

// retry repeats attempt until it succeeds or fails fatally, or the timeout has passed. An attempt
// is not interrupted by the timeout, so that the error names a cause.
func (c *client) retry(ctx context.Context, attempt func() error) error {
	start := time.Now()
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		err := attempt()
		if err == nil || isFatal(err) || time.Since(start) >= c.timeout || !sleep(ctx, backoff) {
			return err
		}
	}
}

// call retries a request. send makes one attempt, and returns the response's error code as an
// error.
func (c *client) call(ctx context.Context, key kmsg.Key, to route, send func(*kgo.Broker) error) error {
	c.attempts = 0
	err := c.retry(ctx, func() error {
		node, known := c.nodes[to]
		if !known {
			var err error
			if node, err = c.find(ctx, to); err != nil {
				return err
			}
			c.nodes[to] = node
		}
		c.attempts++
		err := send(c.conns.Broker(int(node)))
		if err != nil && !isWait(err) {
			delete(c.nodes, to)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", key.Name(), err)
	}
	return nil
}

// find returns the node ID of a route's broker.
func (c *client) find(ctx context.Context, to route) (int32, error) {
	if to.key == "" {
		return c.findLeader(ctx, to.partition)
	}
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorType, req.CoordinatorKeys = to.kind, []string{to.key}
	resp, err := req.RequestWith(ctx, c.conns)
	switch {
	case err != nil:
		return 0, err
	case len(resp.Coordinators) != 1:
		return 0, errNoResult
	}
	return resp.Coordinators[0].NodeID, kerr.ErrorForCode(resp.Coordinators[0].ErrorCode)
}

func (c *client) findLeader(ctx context.Context, partition int32) (int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &c.topic.Name}}
	resp, err := req.RequestWith(ctx, c.conns)
	switch {
	case err != nil:
		return 0, err
	case len(resp.Topics) != 1:
		return 0, errNoResult
	case resp.Topics[0].ErrorCode != 0:
		return 0, kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	c.topic.ID = resp.Topics[0].TopicID
	for _, p := range resp.Topics[0].Partitions {
		if p.Partition == partition && p.Leader >= 0 {
			return p.Leader, nil
		}
	}
	return 0, kerr.LeaderNotAvailable
}

// sleep waits for d, and reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

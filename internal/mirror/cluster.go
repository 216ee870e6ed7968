package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

type topicPartition = adminclient.TopicPartition

const (
	// readerClientID is for the source, and for a promotion. Unlike adminapi.CopierClientID, it
	// means nothing to a broker.
	readerClientID = "oncemq-copier"
	// failoverTime is how long a request is retried before its error is reported.
	failoverTime = 2 * time.Second
	// responseBytesMax is franz-go's highest limit. A batch that is too large must arrive, so that
	// it stops only its own partition.
	responseBytesMax = 1 << 30
	// topicsPerRequest limits the topics that one request names.
	topicsPerRequest = 500
	// changesInFlight limits the concurrent requests that each change one topic or group.
	changesInFlight = 16
)

const sourceRole, destinationRole = "source", "destination"

// cluster sends requests to the source or the destination. It is safe for concurrent use.
type cluster struct {
	*adminclient.Client
	role    string // sourceRole or destinationRole
	options []kgo.Opt
	now     func() time.Time
	calls   atomic.Uint32 // spreads operations over the nodes
	scans   pace          // for the fetches of checks
	// supported means that a node was found to be new enough.
	supported atomic.Bool
	// responsive is the node that has last responded to an operation.
	responsive atomic.Pointer[kgo.Broker]
}

// clusters are the two sides of a mirror.
type clusters struct{ source, destination *cluster }

// openClusters does not connect. writer is the client ID for the destination.
func openClusters(cfg Config, writer string) (c clusters, err error) {
	if c.source, err = openCluster(cfg, sourceRole, cfg.Source, readerClientID); err != nil {
		return c, err
	}
	if c.destination, err = openCluster(cfg, destinationRole, cfg.Destination, writer); err != nil {
		c.source.Kafka.Close()
	}
	return c, err
}

func (c clusters) close() {
	c.source.Kafka.Close()
	c.destination.Kafka.Close()
}

func openCluster(cfg Config, role string, connection []kgo.Opt, clientID string) (*cluster, error) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(wire.KeyAdmin), 0)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9) // the last whose response names the topics

	options := slices.Concat(connection, adminclient.Options(), []kgo.Opt{
		kgo.ClientID(clientID),
		kgo.MaxVersions(versions),
		kgo.BrokerMaxReadBytes(responseBytesMax),
		kgo.RequestTimeoutOverhead(min(max(cfg.Timeout, time.Second), 15*time.Minute)), // franz-go's range
		kgo.RetryTimeout(failoverTime),
		kgo.RetryBackoffFn(func(int) time.Duration { return adminclient.RetryInterval }),
		kgo.MetadataMinAge(adminclient.RetryInterval),
		kgo.DisableClientMetrics(),
	})
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, fmt.Errorf("create a client for the %s: %w", role, err)
	}

	timeouts := adminclient.Timeouts{Request: cfg.Timeout, Leader: cfg.Timeout, Retry: failoverTime, Coordinator: failoverTime}
	return &cluster{Client: adminclient.New(client, timeouts), role: role, options: options, now: cfg.Now}, nil
}

// metadata is a cluster's response to one Metadata request.
type metadata struct {
	cluster string
	topics  map[string]topicMetadata // without those that do not exist
	// earlierDefaults means that a new topic gets the defaults from before cluster version 6.
	earlierDefaults bool
}

type topicMetadata struct {
	id      [16]byte
	leaders []leader // by partition
	err     error
}

type leader struct {
	node    int32
	epoch   int32
	address string // empty without a leader
}

var errNoLeader = errors.New("the partition has no leader")

func (m metadata) leader(at topicPartition) (leader, error) {
	t := m.topics[at.Topic]
	switch {
	case t.err != nil:
		return leader{}, t.err
	case int(at.Partition) >= len(t.leaders):
		return leader{}, kerr.UnknownTopicOrPartition
	case t.leaders[at.Partition].address == "":
		return leader{}, errNoLeader
	}
	return t.leaders[at.Partition], nil
}

// metadata describes at least the topics of the given partitions, or all topics if there are none.
func (c *cluster) metadata(ctx context.Context, of ...topicPartition) (metadata, error) {
	names := adminclient.ByTopic(of).Topics()
	if len(names) > topicsPerRequest {
		names = nil
	}

	resp, err := adminclient.Read(ctx, c.Client, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		req := kmsg.NewPtrMetadataRequest()
		for _, name := range names {
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
		if c.role == destinationRole {
			wire.RequestClusterVersion(req)
		}
		return req.RequestWith(ctx, c.Kafka)
	})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return metadata{}, c.failed("read the metadata of", err)
	}
	return c.parseMetadata(resp)
}

func (c *cluster) parseMetadata(resp *kmsg.MetadataResponse) (metadata, error) {
	noIDs := misconfigured{fmt.Errorf("the %s has no cluster ID or no topic IDs: mirroring needs Kafka 2.8 or later", c.role)}
	if resp.Version < 10 || resp.ClusterID == nil || *resp.ClusterID == "" {
		return metadata{}, noIDs
	}

	addresses := make(map[int32]string, len(resp.Brokers))
	for _, b := range resp.Brokers {
		addresses[b.NodeID] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
	}

	m := metadata{cluster: *resp.ClusterID, topics: make(map[string]topicMetadata, len(resp.Topics))}
	m.earlierDefaults = wire.HasEarlierDefaults(resp)
	for _, t := range resp.Topics {
		if t.Topic == nil || t.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			continue
		}
		if t.ErrorCode == 0 && t.TopicID == [16]byte{} && !t.IsInternal {
			return metadata{}, noIDs
		}

		leaders := make([]leader, len(t.Partitions))
		for _, p := range t.Partitions {
			if p.Partition >= 0 && int(p.Partition) < len(leaders) {
				leaders[p.Partition] = leader{node: p.Leader, epoch: p.LeaderEpoch, address: addresses[p.Leader]}
			}
		}
		m.topics[*t.Topic] = topicMetadata{id: t.TopicID, leaders: leaders, err: kerr.ErrorForCode(t.ErrorCode)}
	}
	return m, nil
}

// configs returns all values of the topics' settings, including the defaults. On the destination it
// omits some inherited ones and adds notes, as configs.Plan.Changes requires.
func (c *cluster) configs(ctx context.Context, topics []string) adminclient.Results[string, map[string]string] {
	return adminclient.TopicConfigs(ctx, c.Client, topics, func(t kadm.ResourceConfig) (map[string]string, error) {
		values := make(map[string]string, len(t.Configs))
		for _, config := range t.Configs {
			inherited := config.Source != kmsg.ConfigSourceDynamicTopicConfig
			omitted := c.role == destinationRole && configs.Omits(config.Key) && inherited
			if config.Value != nil && !omitted {
				values[config.Key] = *config.Value
			}
		}
		if c.role == destinationRole {
			maps.Copy(values, settings.DefaultNotes(adminclient.NonDefault(t.Configs)))
		}
		return values, t.Err
	})
}

// mirrors returns the cluster's mirrors, ordered by name. The metadata must have been read before.
func (c *cluster) mirrors(ctx context.Context) ([]adminapi.Mirror, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()

	mirrors, err := describeAll(ctx, c, adminapi.DescribeMirrors)

	// A release that cannot describe promotions has mirrors, but would reject much of what they need.
	if err == nil && !c.supported.Load() {
		_, err = describeAll(ctx, c, adminapi.DescribePromotions)
		c.supported.Store(err == nil)
	}

	switch {
	case errors.Is(err, adminclient.ErrNotOnceMQ):
		return nil, misconfigured{errors.New("the destination is not OnceMQ")}
	case errors.Is(err, adminclient.ErrOldRelease), rejectedWith(err, kerr.UnsupportedVersion):
		return nil, misconfigured{c.failed("list the mirrors of", adminclient.ErrOldRelease)}
	}
	return mirrors, c.failed("list the mirrors of", err)
}

// describeAll sends an operation that describes topics, for all of them.
func describeAll[R any](ctx context.Context, c *cluster, o adminapi.Operation[adminapi.DescribeMirrorsArguments, R]) (R, error) {
	return adminclient.Hedged(ctx, func(ctx context.Context) (R, error) {
		return callNodes(ctx, c, c.nodesInTurn(), o, adminapi.DescribeMirrorsArguments{})
	})
}

// call sends an operation that changes something. It begins with a node that has just responded,
// because one that is paused would cost the whole timeout.
func call[A, R any](ctx context.Context, c *cluster, o adminapi.Operation[A, R], arguments A) (R, error) {
	nodes := c.nodesInTurn()
	if first := c.responsive.Load(); first != nil {
		nodes = slices.Insert(slices.DeleteFunc(nodes, func(node *kgo.Broker) bool { return *node == *first }), 0, first)
	}
	return callNodes(ctx, c, nodes, o, arguments)
}

// nodesInTurn returns the nodes, and begins with another one each time.
func (c *cluster) nodesInTurn() []*kgo.Broker {
	nodes := c.Kafka.DiscoveredBrokers()
	if len(nodes) == 0 {
		nodes = c.Kafka.SeedBrokers()
	}

	first := int(c.calls.Add(1) % uint32(len(nodes)))
	return slices.Concat(nodes[first:], nodes[:first])
}

// callNodes sends an operation to one node after another, until one responds in time. If none does,
// it prefers a node's own timeout error, which names the cause, to that of a node that is down.
func callNodes[A, R any](ctx context.Context, c *cluster, nodes []*kgo.Broker, o adminapi.Operation[A, R], arguments A) (result R, err error) {
	var timedOut error
	for _, node := range nodes {
		result, err = adminclient.Call(ctx, node, o, arguments, c.Timeouts.Request)
		switch rejected := is[adminclient.RejectedError](err); {
		case err == nil:
			c.responsive.Store(node)
			return result, nil
		case ctx.Err() != nil, rejected && !errors.Is(err, adminclient.ErrTimedOut):
			return result, err
		case rejected:
			timedOut = err
		}
	}
	return result, cmp.Or(timedOut, err)
}

// inParallel calls change for the numbers below n, with at most changesInFlight calls at a time.
func inParallel(n int, change func(i int)) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(n, changesInFlight) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				change(int(i))
			}
		})
	}
	workers.Wait()
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// backupSource implements backup.Source on a connection with adminclient.Options.
type backupSource struct {
	client *kgo.Client
	// nodes are the bootstrap brokers and then the cluster's nodes. failures selects the one that
	// stands for backup.AnyNode.
	nodes    []*kgo.Broker
	failures atomic.Int64
}

func newBackupSource(c *connection) *backupSource {
	return &backupSource{client: c.Kafka, nodes: slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers())}
}

// ReadMetadata implements backup.Source.
func (s *backupSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return callSource(ctx, s, backup.AnyNode, adminapi.ReadMetadata, a)
}

// DescribeLog implements backup.Source.
func (s *backupSource) DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return callSource(ctx, s, node, adminapi.DescribeLog, a)
}

// ReadLog implements backup.Source.
func (s *backupSource) ReadLog(ctx context.Context, node int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return callSource(ctx, s, node, adminapi.ReadLog, a)
}

func callSource[Arguments, Result any](ctx context.Context, s *backupSource, node int32, o adminapi.Operation[Arguments, Result], arguments Arguments) (Result, error) {
	failures := s.failures.Load()
	broker := s.nodes[failures%int64(len(s.nodes))]
	if node != backup.AnyNode {
		broker = s.client.Broker(int(node))
	}
	result, err := adminclient.Call(ctx, broker, o, arguments, requestTimeout)
	switch {
	case err == nil:
		return result, nil
	case errors.Is(err, adminclient.ErrOldRelease):
		return result, fmt.Errorf("%w: a broker runs OnceMQ 0.1.0; upgrade all nodes first", errors.ErrUnsupported)
	case errors.Is(err, adminclient.ErrNotOnceMQ):
		return result, fmt.Errorf("%w: the broker is not OnceMQ", errors.ErrUnsupported)
	case node == backup.AnyNode && clientsecurity.Denied(err):
		return result, fmt.Errorf("%w: %w", backup.ErrDenied, err)
	case node == backup.AnyNode:
		s.failures.CompareAndSwap(failures, failures+1)
		return result, adminclient.Simplify(err)
	case adminclient.IsUnreachable(err):
		s.client.ForceMetadataRefresh() // the node may have a new address
	}
	return result, fmt.Errorf("node %d: %w", node, adminclient.Simplify(err))
}

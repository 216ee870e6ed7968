package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// StatusHedgeAfter is how long a status request waits before another node is asked too. A node
	// needs a second if one of its peers is frozen.
	StatusHedgeAfter = 1500 * time.Millisecond
	// electionWait is how long a command waits for a metadata leader.
	electionWait = 3 * time.Second
	// OperationTimeout limits a change of the membership.
	OperationTimeout = 20 * time.Second
)

// ErrNoMajority means that nodes respond, but none knows that its metadata is current.
var ErrNoMajority = errors.New("no node can confirm the metadata: a majority of the metadata voters must be up; see `oncemq cluster status`")

// ClusterAdmin sends the operations of package adminapi. It is not safe for concurrent use.
type ClusterAdmin struct {
	// nodes are the bootstrap brokers and then the cluster's nodes. The first one gave the latest
	// status.
	nodes []*kgo.Broker
	// reporter shows the progress of Wait. Whatever else writes to stderr meanwhile must share it.
	reporter *Reporter
}

// NewClusterAdmin returns an admin on a connection of Client.Run, which must stay open.
func NewClusterAdmin(c *Connection) *ClusterAdmin {
	return &ClusterAdmin{nodes: slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers()), reporter: c.Reach.reporter}
}

// Node returns the node that gave the latest status, or else the first bootstrap broker.
func (a *ClusterAdmin) Node() *kgo.Broker { return a.nodes[0] }

// Change sends an operation that changes something to the node that gave the latest status. It does
// not retry, since another operator may have acted meanwhile.
func Change[Arguments, Result any](ctx context.Context, a *ClusterAdmin, o adminapi.Operation[Arguments, Result], arguments Arguments) (Result, error) {
	result, err := adminclient.Call(ctx, a.nodes[0], o, arguments, OperationTimeout)
	if adminclient.IsUnreachable(err) || adminclient.OutcomeUnknown(err) {
		err = fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq cluster status`", adminclient.Simplify(err))
	}
	return result, err
}

// CurrentStatus is Status from a node whose metadata is current. It outlasts an election.
func (a *ClusterAdmin) CurrentStatus(ctx context.Context, arguments adminapi.StatusArguments) (adminapi.Status, error) {
	electing := time.After(electionWait)
	for {
		s, err := a.Status(ctx, arguments, true)
		if !errors.Is(err, ErrNoMajority) {
			return s, err
		}
		select {
		case <-electing:
			return s, err
		case <-time.After(adminclient.RetryInterval):
		}
	}
}

// Status returns the first status that a node gives. It asks the next node as soon as one fails or
// is slow. With mustBeCurrent it passes over outdated nodes, and may return ErrNoMajority.
func (a *ClusterAdmin) Status(ctx context.Context, arguments adminapi.StatusArguments, mustBeCurrent bool) (adminapi.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	type outcome struct {
		index  int
		status adminapi.Status
		err    error
	}
	outcomes := make(chan outcome, len(a.nodes))
	var failure error
	for asked, pending := 0, 0; asked < len(a.nodes) || pending > 0; {
		// Without a majority, several nodes may be frozen, so all are asked at once.
		for more := true; more && asked < len(a.nodes); more = errors.Is(failure, ErrNoMajority) {
			index, node := asked, a.nodes[asked]
			asked, pending = asked+1, pending+1
			go func() {
				status, err := adminclient.Call(ctx, node, adminapi.DescribeStatus, arguments, RequestTimeout)
				outcomes <- outcome{index, status, err}
			}()
		}
		select {
		case <-time.After(StatusHedgeAfter):
			if asked == len(a.nodes) && errors.Is(failure, ErrNoMajority) {
				return adminapi.Status{}, failure // the others are frozen
			}
		case o := <-outcomes:
			pending--
			_, rejected := errors.AsType[adminclient.RejectedError](o.err)
			switch {
			case o.err == nil && (o.status.Current || !mustBeCurrent):
				a.nodes[0], a.nodes[o.index] = a.nodes[o.index], a.nodes[0]
				return o.status, nil
			case o.err == nil:
				failure = ErrNoMajority
			case errors.Is(o.err, context.Canceled):
				return adminapi.Status{}, ErrInterrupted
			case rejected && !adminclient.OutcomeUnknown(o.err):
				return adminapi.Status{}, o.err
			case failure == nil:
				failure = adminclient.Simplify(o.err)
			}
		}
	}
	return adminapi.Status{}, failure
}

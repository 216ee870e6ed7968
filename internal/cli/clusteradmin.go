package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// statusHedgeAfter is how long a status request waits before another node is asked too. A node
	// needs a second if one of its peers is frozen.
	statusHedgeAfter = 1500 * time.Millisecond
	// electionWait is how long a command waits for a metadata leader.
	electionWait = 3 * time.Second
	// operationTimeout limits a change of the membership.
	operationTimeout = 20 * time.Second
)

var errNoMajority = errors.New("no node can confirm the metadata: a majority of the metadata voters must be up; see `oncemq cluster status`")

// clusterAdmin sends the operations of package adminapi. It is not safe for concurrent use.
type clusterAdmin struct {
	// nodes are the bootstrap brokers and then the cluster's nodes. The first one gave the latest
	// status.
	nodes []*kgo.Broker
	// reporter shows the progress of wait. Whatever else writes to stderr meanwhile must share it.
	reporter *reporter
}

// newClusterAdmin needs a connection with adminclient.Options.
func newClusterAdmin(c *connection, n *reporter) *clusterAdmin {
	return &clusterAdmin{nodes: slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers()), reporter: n}
}

// administerCluster connects to a cluster and runs a node or cluster command.
func administerCluster(ctx context.Context, env Env, brokers Brokers, run func(context.Context, Env, *clusterAdmin) error) error {
	// These commands report unreachable nodes in their own output.
	c, err := connect(ctx, brokers, &reporter{w: io.Discard}, adminclient.Options()...)
	if err != nil {
		return err
	}
	defer c.close()
	return run(ctx, env, newClusterAdmin(c, env.reporter()))
}

// change sends an operation that changes something to the node that gave the latest status. It does
// not retry, since another operator may have acted meanwhile.
func change[Arguments, Result any](ctx context.Context, a *clusterAdmin, o adminapi.Operation[Arguments, Result], arguments Arguments) (Result, error) {
	result, err := adminclient.Call(ctx, a.nodes[0], o, arguments, operationTimeout)
	if adminclient.IsUnreachable(err) || adminclient.OutcomeUnknown(err) {
		err = fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq cluster status`", adminclient.Simplify(err))
	}
	return result, err
}

// currentStatus is status from a node whose metadata is current. It outlasts an election.
func (a *clusterAdmin) currentStatus(ctx context.Context, arguments adminapi.StatusArguments) (adminapi.Status, error) {
	electing := time.After(electionWait)
	for {
		s, err := a.status(ctx, arguments, true)
		if !errors.Is(err, errNoMajority) {
			return s, err
		}
		select {
		case <-electing:
			return s, err
		case <-time.After(adminclient.RetryInterval):
		}
	}
}

// status returns the first status that a node gives. It asks the next node as soon as one fails or
// is slow.
func (a *clusterAdmin) status(ctx context.Context, arguments adminapi.StatusArguments, mustBeCurrent bool) (adminapi.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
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
		for more := true; more && asked < len(a.nodes); more = errors.Is(failure, errNoMajority) {
			index, node := asked, a.nodes[asked]
			asked, pending = asked+1, pending+1
			go func() {
				status, err := adminclient.Call(ctx, node, adminapi.DescribeStatus, arguments, requestTimeout)
				outcomes <- outcome{index, status, err}
			}()
		}
		select {
		case <-time.After(statusHedgeAfter):
			if asked == len(a.nodes) && errors.Is(failure, errNoMajority) {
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
				failure = errNoMajority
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

// confirmAlways prints what a command is about to do and asks for confirmation. Unlike confirm, it
// fails if there is no terminal to ask on.
func (e Env) confirmAlways(ctx context.Context, consequences, question string) error {
	e.reporter().printf("%s", consequences)
	if !e.InTerminal {
		return fmt.Errorf("%w; stdin is not a terminal, so pass --yes to confirm", errNotConfirmed)
	}
	return e.confirm(ctx, question)
}

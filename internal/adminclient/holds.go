package adminclient

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The timeouts of an operation on held keys and of each of its requests. They leave time for a failover.
const holdsTimeout, holdsCallTimeout = 20 * time.Second, 5 * time.Second

// ErrNoOrderedQueues means that a cluster cannot hold keys.
var ErrNoOrderedQueues error = CodedError{
	"ordered queues need OnceMQ with cluster version 6: upgrade all nodes, then run `oncemq cluster finalize`", kerr.UnsupportedVersion,
}

// Holds returns a page of a group's held keys in one partition. The next page begins after the offset
// of the last hold. The client needs Options, and the error can be ErrNoOrderedQueues.
func (c *Client) Holds(ctx context.Context, a adminapi.HoldsArguments) (adminapi.HoldPage, error) {
	page, _, err := callAboutHolds(ctx, c, adminapi.ListHolds, a)
	return page, AboutTopic(AboutGroup(err, kmsg.ACLOperationDescribe, a.Group), kmsg.ACLOperationDescribe, a.Topic)
}

// Resolved is the result of Client.Resolve.
type Resolved struct {
	// Results are parallel to the heads.
	Results []share.Resolved
	// Repeated means that an attempt has failed without telling its outcome. share.NotHeld may then be
	// the effect of that attempt, or of another caller's.
	Repeated bool
}

// Resolve reopens or skips up to share.HoldsMax held heads in one partition. After an error the decision
// may still have been applied. The client needs Options, and the error can be ErrNoOrderedQueues.
func (c *Client) Resolve(ctx context.Context, a adminapi.ResolveArguments) (Resolved, error) {
	results, attempts, err := callAboutHolds(ctx, c, adminapi.ResolveHolds, a)
	if err == nil && len(results) != len(a.Heads) {
		err = ErrMissingResult
	}

	err = AboutTopic(AboutGroup(err, kmsg.ACLOperationRead, a.Group), kmsg.ACLOperationRead, a.Topic)
	return Resolved{Results: results, Repeated: attempts > 1}, err
}

// lacksOperation reports whether the error of Call means that the cluster does not have the operation.
func lacksOperation(err error) bool {
	rejected, _ := errors.AsType[RejectedError](err)
	return errors.Is(err, ErrNotOnceMQ) || errors.Is(err, ErrOldRelease) || rejected.HasCode(kerr.UnsupportedVersion)
}

// callAboutHolds sends an operation to one node after another until it has a final result. It begins with
// the node that has answered last, so that one that hangs delays only the first of many calls.
func callAboutHolds[A, R any](ctx context.Context, c *Client, o adminapi.Operation[A, R], arguments A) (_ R, attempts int, _ error) {
	var final error // for a code that Kafka counts as retriable
	first := int(c.answering.Load())
	result, err := Retry(ctx, holdsTimeout, func(ctx context.Context) (R, error) {
		nodes := slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers())
		index := (first + attempts) % len(nodes)
		result, err := Call(ctx, nodes[index], o, arguments, holdsCallTimeout)
		attempts++

		switch rejected, isRejected := errors.AsType[RejectedError](err); {
		case err == nil:
			c.answering.Store(int64(index))
		case lacksOperation(err):
			return result, ErrNoOrderedQueues
		case rejected.HasCode(kerr.UnknownTopicOrPartition):
			final = CodedError{err.Error(), kerr.UnknownTopicOrPartition}
			return result, nil
		case isRejected:
			return result, CodedError{err.Error(), kerr.ErrorForCode(rejected.code)}
		case err != nil && ctx.Err() == nil && (IsUnreachable(err) || errors.Is(Simplify(err), ErrTimedOut)):
			return result, CodedError{"cannot reach a node: " + Simplify(err).Error(), kerr.NetworkException}
		}
		return result, err
	})
	if final != nil {
		err = final
	}
	return result, attempts, err
}

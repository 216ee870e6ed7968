package adminclient

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ConflictsTopic stores the conflicting records of all topics without dedup.conflict=drop.
const ConflictsTopic = "__dedup_conflicts"

// The timeouts of Conflicts and of each of its requests. They leave time for a failover.
const conflictsTimeout, conflictsCallTimeout = 15 * time.Second, 4 * time.Second

// Conflicts returns a page of a topic's conflicts from the node that has them. After a retriable
// error it starts again at another node.
func (c *Client) Conflicts(ctx context.Context, a adminapi.ConflictsArguments) (adminapi.ConflictPage, error) {
	return c.ConflictsOrYield(ctx, a, func() bool { return false })
}

// ConflictsOrYield is like Conflicts for a client that others may need. It does not retry if yield
// returns true.
func (c *Client) ConflictsOrYield(ctx context.Context, a adminapi.ConflictsArguments, yield func() bool) (adminapi.ConflictPage, error) {
	ctx, endRetries := context.WithCancel(ctx)
	defer endRetries()
	attempts := 0
	var unknownTopic error // which Kafka counts as retriable
	page, err := Retry(ctx, conflictsTimeout, func(ctx context.Context) (adminapi.ConflictPage, error) {
		nodes := slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers())
		page, err := Call(ctx, nodes[attempts%len(nodes)], adminapi.ReadConflicts, a, conflictsCallTimeout)
		attempts++
		redirected := page.Redirect != 0
		if redirected {
			page, err = Call(ctx, c.Kafka.Broker(int(page.Redirect)), adminapi.ReadConflicts, a, conflictsCallTimeout)
		}
		switch rejected, ok := errors.AsType[RejectedError](err); {
		case ok:
			if err = (CodedError{err.Error(), kerr.ErrorForCode(rejected.code)}); errors.Is(err, kerr.UnknownTopicOrPartition) {
				unknownTopic, err = err, nil
			}
		case page.Redirect != 0, err != nil && ctx.Err() == nil && (redirected || IsUnreachable(err)):
			err = CodedError{"cannot reach the node with the topic's conflicts", kerr.NotLeaderForPartition}
		}
		if yield() {
			endRetries()
		}
		return page, err
	})
	if unknownTopic != nil {
		return page, unknownTopic
	}
	return page, AboutTopic(err, kmsg.ACLOperationRead, a.Topic)
}

// ErrNoConflict means that a topic has no conflict at a position.
var ErrNoConflict = errors.New("the topic has no conflict at this position: " +
	"it may have expired, or belong to an earlier topic of that name")

// Conflict returns one conflict of a topic. yield is as in ConflictsOrYield.
func (c *Client) Conflict(ctx context.Context, topic string, position int64, yield func() bool) (adminapi.Conflict, error) {
	a := adminapi.ConflictsArguments{Topic: topic, From: position, Limit: 1, MaxBytes: adminapi.ConflictPageBytesMax}
	page, err := c.ConflictsOrYield(ctx, a, yield)
	switch {
	case err != nil:
		return adminapi.Conflict{}, err
	case len(page.Conflicts) == 0 || page.Conflicts[0].Position != position:
		return adminapi.Conflict{}, ErrNoConflict
	}
	return page.Conflicts[0], nil
}

// keyConflictsTimeout limits KeyConflicts, which must not hold up the lookup of a key for long.
const keyConflictsTimeout = 3 * time.Second

// KeyConflicts says whether an idempotency key has conflicts. Only ConflictsTopic can show that.
type KeyConflicts struct {
	// Found is nil if that is not known, and Reason then says why.
	Found  *bool  `json:"has_conflicts"`
	Reason string `json:"conflicts_unknown_reason,omitempty"`
}

// KeyConflicts looks for a conflict with a key. yield is as in ConflictsOrYield.
func (c *Client) KeyConflicts(ctx context.Context, topic string, key []byte, yield func() bool) KeyConflicts {
	ctx, cancel := context.WithTimeout(ctx, keyConflictsTimeout)
	defer cancel()

	for a := (adminapi.ConflictsArguments{Topic: topic, Key: key, Limit: 1, MaxBytes: 1}); ; {
		page, err := c.ConflictsOrYield(ctx, a, yield)
		switch {
		case err != nil:
			return KeyConflicts{Reason: "cannot search the conflicts: " + Simplify(err).Error()}
		case len(page.Conflicts) > 0:
			return KeyConflicts{Found: new(true)}
		case page.More:
			a.From = page.Next
		case page.Incomplete != "":
			return KeyConflicts{Reason: page.Incomplete}
		default:
			return KeyConflicts{Found: new(false)}
		}
	}
}

package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// pauseTimeout limits the change of share.paused. A node that is cut off delays it by up to 5.5 s.
const pauseTimeout = 20 * time.Second

// ErrNotShareGroup means that a name belongs to a consumer group.
var ErrNotShareGroup = errors.New("it is a consumer group, and only a share group can be paused")

var errNoPauses error = CodedError{
	"a pause needs OnceMQ with cluster version 6: upgrade all nodes, then run `oncemq cluster finalize`", kerr.UnsupportedVersion,
}

// Pause is the state of a share group after SetPaused.
type Pause struct {
	Group  string `json:"group"`
	Paused bool   `json:"paused"` // true after a pause, and false after a resumption
	// Locked is how many records its members have got before the pause, and have not acknowledged yet. It is
	// null if that is unknown, and after a resumption.
	Locked *int64 `json:"locked"`
	// Unchecked is why it is unknown whether the name belongs to a share group, or nil.
	Unchecked error `json:"-"`
}

// SetPaused stops or restarts the deliveries to a share group. Once a pause has succeeded, no partition
// locks a further record. The error can be ErrNoGroup or ErrNotShareGroup, after which nothing has changed.
func (c *Client) SetPaused(ctx context.Context, group string, paused bool) (Pause, error) {
	// Any name can have settings, so a misspelled one would look paused. But a pause is needed most in an
	// outage, and must not depend on the coordinator.
	checking, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	found := c.GroupMembers(checking, OneGroup(group))[group]
	cancel()
	switch {
	case errors.Is(found.Err, ErrNoGroup):
		return Pause{}, found.Err
	case found.Value.IsShare():
		found.Err = nil
	case found.Err == nil:
		return Pause{}, ErrNotShareGroup
	}

	set, reset := map[string]string{settings.SharePausedSetting: "true"}, []string(nil)
	if !paused {
		// An older cluster accepts the removal of a setting that it does not know.
		if earlier, _ := c.HasEarlierDefaults(ctx); earlier {
			return Pause{}, errNoPauses
		}
		set, reset = nil, []string{settings.SharePausedSetting}
	}
	_, err := Retry(ctx, pauseTimeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, c.AlterGroupConfigs(ctx, group, set, reset, false)
	})
	switch {
	case errors.Is(err, kerr.InvalidConfig) && strings.Contains(err.Error(), settings.SharePausedSetting): // and not another setting
		return Pause{}, errNoPauses
	case err != nil:
		return Pause{}, err
	}

	result := Pause{Group: group, Paused: paused, Unchecked: Simplify(found.Err)}
	if paused && found.Err == nil {
		result.Locked, _ = c.LockedRecords(ctx, group) // the pause has succeeded without it
	}
	return result, nil
}

// LockedRecords returns how many records are locked to the members of a share group. It fails unless the
// caller may describe all of the group's topics.
func (c *Client) LockedRecords(ctx context.Context, group string) (*int64, error) {
	described := c.describeShareOffsets(ctx, OneGroup(group), shareOffsetsQuery{})[group]
	switch {
	case described.Err != nil:
		return nil, Simplify(described.Err)
	case described.Value.hiddenTopics:
		return nil, CodedError{"not authorized: counting them needs DESCRIBE on all topics of the group", kerr.TopicAuthorizationFailed}
	}

	var locked int64
	for _, p := range described.Value.part {
		if p.Err != nil {
			return nil, fmt.Errorf("%s/%d: %w", p.Topic, p.Partition, Simplify(p.Err))
		}
		if p.Locked != nil {
			locked += *p.Locked
		}
	}
	return &locked, nil
}

// OrderedQueuesOf returns the sorted names of the ordered queues that read a topic, among the groups that
// the caller may describe. It adds those that it could not examine to missing.
func (l *Leaders) OrderedQueuesOf(ctx context.Context, topic string, missing *Failures) (names []string) {
	listed := slices.DeleteFunc(l.ListGroups(ctx, nil, missing), func(g ListedGroup) bool { return g.Type != ShareType })
	described := l.c.SharePartitions(ctx, ByCoordinator(listed))

	for _, g := range listed {
		partitions := described[g.Group]
		missing.Add(partitions.Err, "find out whether share group %.200q is an ordered queue", g.Group)
		if slices.ContainsFunc(partitions.Value, func(p GroupPartition) bool { return p.Topic == topic && p.Ordered }) {
			names = append(names, g.Group)
		}
	}
	return names
}

// ExplainStop turns a GroupPartition.Stopped into its cause and its remedy.
func ExplainStop(reason, group string) string {
	switch reason {
	case share.Paused.String():
		return fmt.Sprintf("the group is paused; `oncemq group resume %s` restarts it", textfile.ShellWord(group))
	case share.UnfinishedLimit.String():
		return "the group has reached the limit on delayed records and held keys; new records follow as those succeed or are skipped"
	case share.DeadLetterLimit.String():
		return "too many failed records await their dead letters; repair the dead-letter topic"
	case share.OrderChanging.String():
		return "share.order has changed; new records follow once the earlier ones are finished, including those of held keys"
	case share.Undecodable.String():
		return "the keys of a batch cannot be decoded; the log of the partition's leader has its offset"
	}
	return "this client is too old to know the reason"
}

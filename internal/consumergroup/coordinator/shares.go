package coordinator

import (
	"cmp"
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// newShares returns the empty share groups of a shard's store.
func (c *Coordinator) newShares(s *store.Store) *sharegroup.Groups {
	settingsOf := func(group string, defaults settings.ShareDefaults) sharegroup.Settings {
		config := share.ConfigOf(c.config.Shares, c.node.Topics().ShareSettings(group, defaults))
		return sharegroup.Settings{
			MaxSize:           c.config.Shares.ShareGroupSize,
			SessionTimeout:    store.Millis(config.SessionTimeout.Milliseconds()),
			HeartbeatInterval: store.Millis(config.HeartbeatInterval.Milliseconds()),
			ReadsBacklog:      config.Reset.Earliest || config.Reset.ByDuration,
		}
	}
	return sharegroup.New(s, sharegroup.Config{
		Settings:    settingsOf,
		NewDefaults: func() settings.ShareDefaults { return c.node.Topics().NewShareDefaults() },
		NewID:       func() share.StateID { return c.randomID() },
	})
}

// ShareHeartbeat handles ShareGroupHeartbeat.
func (c *Coordinator) ShareHeartbeat(caller Caller, h sharegroup.Heartbeat) sharegroup.Heartbeated {
	r, err := sharegroup.Check(h)
	if err != nil {
		return sharegroup.Heartbeated{Err: err}
	}

	find := c.shards.Find
	if h.Epoch == sharegroup.JoinEpoch {
		find = c.confirmedShardForJoin
	}
	s, err := find(h.Group)
	if err != nil {
		return sharegroup.Heartbeated{Err: err}
	}

	a := s.shareHeartbeat(caller, r)
	if !errors.Is(a.Err, sharegroup.ErrUnconfirmed) {
		return a
	}

	// A topic that this node has not heard of yet would count as new, with all its records.
	if c.node.Refresh(s.Context()) != nil {
		return sharegroup.Heartbeated{Err: ErrLoading}
	}
	r.Confirmed = true
	return s.shareHeartbeat(caller, r)
}

func (s *shard) shareHeartbeat(caller Caller, r sharegroup.Request) sharegroup.Heartbeated {
	// A deposed coordinator could repeat an epoch or an assignment that its successor has replaced.
	needsReadIndex := func(a sharegroup.Heartbeated) bool { return a.Err != nil || a.Assignment != nil }
	a, err := executeOn(s, caller, needsReadIndex, func(_ *consumer.Groups, now store.Time, respond func(sharegroup.Heartbeated)) {
		respond(s.shares.Heartbeat(now, r))
	})
	a.Err = cmp.Or(err, a.Err)
	return a
}

// DescribeShare handles ShareGroupDescribe. The error for a consumer group or an unknown one wraps
// store.ErrGroupNotFound.
func (c *Coordinator) DescribeShare(caller Caller, groupIDs []string) []Result[*sharegroup.Description] {
	return (&bulk[string, *sharegroup.Description]{
		items: groupIDs, group: itself,
		cost: func(s *shard, id string) (handled, gathered int) {
			items := s.shares.DescribeItems(id)
			return items, items
		},
		run: func(s *shard, id string) (*sharegroup.Description, error) {
			return s.shares.Describe(id, viewTopics{c.node.Topics()})
		},
	}).execute(c, caller)
}

// AlterShareOffsets handles AlterShareGroupOffsets. It is like Commit.
func (c *Coordinator) AlterShareOffsets(caller Caller, groupID string, offsets []store.Commit) (rows []error, err error) {
	return c.storeShareOffsets(caller, groupID, offsets, (*sharegroup.Groups).AlterOffsets)
}

// InitShareOffsets is AlterShareOffsets for only the partitions in which the group has no position.
func (c *Coordinator) InitShareOffsets(caller Caller, groupID string, offsets []store.Commit) (rows []error, err error) {
	return c.storeShareOffsets(caller, groupID, offsets, (*sharegroup.Groups).InitOffsets)
}

func (c *Coordinator) storeShareOffsets(caller Caller, groupID string, offsets []store.Commit,
	put func(*sharegroup.Groups, store.Time, string, []store.Commit) ([]error, error),
) (rows []error, err error) {
	// This may be the first request after FindCoordinator has created __consumer_offsets.
	if _, err := c.confirmedShardForJoin(groupID); err != nil {
		return nil, err
	}
	return c.commitInSteps(caller, groupID, offsets, func(s *shard, step []store.Commit, respond func(rowResults)) {
		rows, err := put(s.shares, s.now(), groupID, step)
		respond(rowResults{rows, err})
	})
}

// DeleteShareOffsets handles DeleteShareGroupOffsets. Unless err is set, it returns one error, or
// nil, per topic.
func (c *Coordinator) DeleteShareOffsets(caller Caller, groupID string, topics []string) (rows []error, err error) {
	s, err := c.shardForWrite(groupID)
	if err != nil {
		return nil, err
	}

	next := func(first int) int { return min(first+stepItems, len(topics)) }
	return executeRows(s, caller, len(topics), next, always, func(first, end int, respond func(rowResults)) {
		rows, err := s.shares.DeleteOffsets(groupID, topics[first:end])
		respond(rowResults{rows, err})
	})
}

// JoinShare returns a share group's committed position in a partition. If there is none and a member
// subscribes to the topic, it stores one first. The zero Position means that there is certainly
// none. All errors are retriable, and ctx cancels only the wait.
func (c *Coordinator) JoinShare(ctx context.Context, j share.Join) (share.Reported, error) {
	at := metadata.PartitionID{Topic: j.Topic, Partition: j.Partition}
	return servePartition(ctx, c, j.Group, at, func(s *shard, topic string) (share.Reported, error) {
		return s.shares.Join(s.now(), topic, j)
	})
}

// ReportShare stores a partition's start offset if the group's position has the same state ID, and
// otherwise writes nothing. Its results are those of JoinShare.
func (c *Coordinator) ReportShare(ctx context.Context, r share.Report) (share.Reported, error) {
	at := metadata.PartitionID{Topic: r.Topic, Partition: r.Partition}
	return servePartition(ctx, c, r.Group, at, func(s *shard, topic string) (share.Reported, error) {
		return s.shares.Report(s.now(), topic, r)
	})
}

// ShareDefaults returns the defaults that a share group has, or would get if it were created now. All
// errors are retriable.
func (c *Coordinator) ShareDefaults(ctx context.Context, groupID string) (defaults settings.ShareDefaults, _ error) {
	s, err := c.shards.Find(groupID)
	if err != nil {
		return defaults, err
	}

	return coordination.Execute(ctx, s.Shard, always, func(_ coordination.Time, respond func(settings.ShareDefaults)) {
		respond(s.shares.Defaults(groupID))
	})
}

// ListShares returns where the share groups of a partition of __consumer_offsets start in the wanted
// partitions. The result is only for metrics, because it does not prove that this node still leads.
// wanted must not block.
func (c *Coordinator) ListShares(ctx context.Context, partition int32, wanted func(topic [16]byte, index int32) bool) (share.Listing, error) {
	s, err := c.shards.FindPartition(partition)
	if err != nil {
		return share.Listing{}, err
	}

	names, err := coordination.Execute(ctx, s.Shard, func([]string) bool { return false }, func(_ coordination.Time, respond func([]string)) {
		respond(s.shares.Names())
	})
	if err != nil {
		return share.Listing{}, err
	}

	// Every node asks at each scrape, so the shard serves other requests between the steps.
	lister := s.shares.NewLister(names, wanted)
	for !lister.Done() {
		_, err := coordination.Execute(ctx, s.Shard, func(struct{}) bool { return false }, func(_ coordination.Time, respond func(struct{})) {
			lister.Step(viewTopics{s.view}, stepItems)
			respond(struct{}{})
		})
		if err != nil {
			return share.Listing{}, err
		}
	}
	return lister.Listing, nil
}

// servePartition runs a call of a partition's leader on the group's shard.
func servePartition[V any](ctx context.Context, c *Coordinator, groupID string, at metadata.PartitionID,
	run func(s *shard, topic string) (V, error),
) (none V, _ error) {
	s, err := c.shards.Find(groupID)
	if err != nil {
		return none, err
	}
	topic, err := c.topicOf(ctx, at)
	if err != nil {
		return none, err
	}

	// Even a position that was not changed needs the ReadIndex round. A deposed coordinator would
	// return a state ID that its successor has replaced, or none where that has stored one.
	result, err := coordination.Execute(ctx, s.Shard, always, func(_ coordination.Time, respond func(Result[V])) {
		p, err := run(s, topic)
		respond(Result[V]{p, err})
	})
	return result.Value, cmp.Or(err, result.Err)
}

// topicOf returns the name of a partition's topic. Its leader may know it before this node does.
func (c *Coordinator) topicOf(ctx context.Context, at metadata.PartitionID) (string, error) {
	if t, ok := c.node.Topics().ByID(at.Topic); ok && int(at.Partition) < len(t.Partitions) {
		return t.Name, nil
	}

	if c.node.Refresh(ctx) != nil {
		return "", ErrLoading
	}
	if t, ok := c.node.Topics().ByID(at.Topic); ok {
		return t.Name, nil
	}
	return "", sharegroup.ErrUnknownTopic
}

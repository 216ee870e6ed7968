package adminclient

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// GroupPartition is a group's position in one partition.
type GroupPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Committed is the offset at which the group resumes, or null if it has none. For a share group it
	// is the start offset: all records before it are finished.
	Committed *int64 `json:"committed_offset"`
	End       *int64 `json:"end_offset"` // the offset of the next record
	// Lag is the records left to read, or null without a commit. For a share group it is those that are
	// not finished, which may be known before it has a start offset.
	Lag *int64 `json:"lag"`
	// Locked is how many records are locked to members of a share group. Only OnceMQ reports it.
	Locked *int64 `json:"locked,omitempty"`
	// DeadLetters is how many have failed and wait for their dead letters. Only OnceMQ reports it.
	DeadLetters *int64 `json:"waiting_dead_letters,omitempty"`
	// Delayed is how many wait for their next attempt. It is absent if there are none.
	Delayed int64 `json:"delayed,omitempty"`
	// Held is how many keys of an ordered queue wait for an operator. It is absent if there are none.
	Held int64 `json:"held_keys,omitempty"`
	// Blocked is how many records wait behind the failed ones of those keys, likewise.
	Blocked int64 `json:"blocked,omitempty"`
	// Stopped says why the partition delivers no new records to a share group: "paused",
	// "unfinished_limit", "dead_letter_limit", "order_changing" or "undecodable". It is absent otherwise.
	Stopped string `json:"stopped,omitempty"`
	Ordered bool   `json:"-"` // the group has share.order=key
	// Deliveries is nil unless ExportShareGroups has asked a cluster that tells them.
	Deliveries *share.Deliveries `json:"-"`
	// Missed is the number of records after the commit that are deleted. It is null without a commit,
	// and for a share group.
	Missed *int64  `json:"missed"`
	Start  int64   `json:"-"`         // the log start offset, if Missed is set
	Member *string `json:"member_id"` // the assigned member; null without one, and for a share group
	Reader *Member `json:"-"`         // the assigned member, or nil
	// LastStable is where an open transaction holds read_committed consumers. It is absent if they
	// can read to the end.
	LastStable *int64 `json:"last_stable_offset,omitempty"`
	// Err says why a share group's state in the partition is unknown.
	Err error `json:"-"`
}

// HasOffset reports whether the group has an offset in the partition, which may be unknown.
func (p GroupPartition) HasOffset() bool { return p.Committed != nil || p.Err != nil }

// LearnTopicIDs must precede a request for the committed offsets of many groups. OffsetFetch returns
// topic IDs. The client looks up those that it has not seen in one request, with an entry for each
// group and topic, which can exceed the broker's limit.
func (c *Client) LearnTopicIDs(ctx context.Context) {
	_, _ = c.AllTopics(ctx) // the later request reports a failure
}

// DescribeGroups describes groups with their partitions, but without what MeasureLag adds. The
// error for a missing group is ErrNoGroup.
func (c *Client) DescribeGroups(ctx context.Context, set GroupSet) Results[string, Group] {
	groups := c.GroupMembers(ctx, set)

	// Do not wait for a failed coordinator twice.
	c.AddPartitions(ctx, set.filter(func(name string) bool { return groups[name].Err == nil }), groups)
	return groups
}

// AddPartitions sets the partitions and the error of the groups in set. Each must have its type.
func (c *Client) AddPartitions(ctx context.Context, set GroupSet, groups Results[string, Group]) {
	consumerGroups := set.filter(func(name string) bool { return groups[name].Value.Type != ShareType })
	for name, committed := range c.committedOffsets(ctx, consumerGroups) {
		g := groups[name].Value
		g.SetPartitions(committed.Value.part)
		g.HiddenTopics = committed.Value.hiddenTopics
		groups[name] = Result[Group]{g, committed.Err}
	}

	shareGroups := set.filter(func(name string) bool { return groups[name].Value.Type == ShareType })
	for name, partitions := range c.describeShareOffsets(ctx, shareGroups, shareOffsetsQuery{}) {
		g := groups[name].Value
		g.setSharePartitions(partitions.Value.part)
		g.HiddenTopics = partitions.Value.hiddenTopics
		groups[name] = Result[Group]{g, partitions.Err}
	}
}

// OffsetsOf returns the committed offsets of a consumer group, or the start offsets of a share group.
// Only those of a share group can have errors of their own.
func (c *Client) OffsetsOf(ctx context.Context, group string, share bool) (kadm.OffsetResponses, error) {
	if !share {
		committed := c.CommittedOffsets(ctx, OneGroup(group))[group]
		return committed.Value, Simplify(committed.Err)
	}

	partitions := c.SharePartitions(ctx, OneGroup(group))[group]
	if LacksAPI(partitions.Err) {
		return nil, ErrNoShareGroups
	}

	var offsets kadm.OffsetResponses
	for _, p := range partitions.Value {
		at := kadm.Offset{Topic: p.Topic, Partition: p.Partition, At: *cmp.Or(p.Committed, new(int64(-1)))}
		offsets.Add(kadm.OffsetResponse{Offset: at, Err: p.Err})
	}
	if errors.Is(partitions.Err, kerr.GroupIDNotFound) {
		return offsets, nil
	}
	return offsets, Simplify(partitions.Err)
}

// AddLag is MeasureLag, and also fills in the last stable offsets.
func (l *Leaders) AddLag(ctx context.Context, groups []Group, checkTopic func(string) error, missing *Failures) {
	partitions, ends := l.MeasureLag(ctx, groups, checkTopic, missing)
	held := l.HeldBack(ctx, partitions, ends, missing)
	for i := range groups {
		for j, p := range groups[i].Partitions {
			groups[i].Partitions[j].LastStable = held[TopicPartition{p.Topic, p.Partition}]
		}
	}
}

// MeasureLag fills in the end offsets, the lag and the open dead letters of groups, and adds the offsets that
// it could not get to missing. It returns the partitions whose leaders have responded, and the end offsets.
//
// A member's assignment can name anything, so a partition that does not exist is no failure, and a
// name that checkTopic rejects is not looked up.
func (l *Leaders) MeasureLag(ctx context.Context, groups []Group, checkTopic func(string) error, missing *Failures) ([]TopicPartition, Results[TopicPartition, int64]) {
	var set kadm.TopicsSet
	for _, g := range groups {
		for _, p := range g.Partitions {
			missing.Add(p.Err, "get the state of share group %.200q in %s/%d", g.Group, p.Topic, p.Partition)
			if checkTopic(p.Topic) == nil {
				set.Add(p.Topic, p.Partition)
			}
		}
	}
	wanted := set.Sorted()
	topics := l.c.LookupTopics(ctx, wanted.Topics())
	var partitions []TopicPartition
	for _, t := range wanted {
		topic := topics[t.Topic]
		if !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) {
			missing.Add(topic.Err, "get metadata of topic %s", t.Topic)
		}
		l.Topics[t.Topic] = topic.Value
		for _, partition := range t.Partitions {
			if _, exists := topic.Value.Partitions[partition]; exists {
				partitions = append(partitions, TopicPartition{Topic: t.Topic, Partition: partition})
			}
		}
	}
	ends := l.Offsets(ctx, partitions, LogEnd)
	for _, p := range partitions {
		missing.Add(ends[p].Err, "get the end offset of %v", p)
	}
	// Do not wait for a failed leader twice.
	partitions = slices.DeleteFunc(partitions, func(p TopicPartition) bool { return ends[p].Err != nil })
	starts := l.Starts(ctx, partitions)
	for _, p := range partitions {
		missing.Add(starts[p].Err, "get the start offset of %v", p)
	}
	for i := range groups {
		groups[i].SetLag(starts, ends)
	}
	l.c.addOpenLetters(ctx, groups)
	return slices.DeleteFunc(partitions, func(p TopicPartition) bool { return starts[p].Err != nil }), ends
}

// SetPartitions lists the partitions that have a committed offset or an assigned member.
func (g *Group) SetPartitions(committed kadm.OffsetResponses) {
	g.Partitions = []GroupPartition{}
	set, readers := committed.Partitions(), make(map[TopicPartition]*Member)
	for i := range g.Members {
		g.Members[i].Assigned.Each(func(topic string, partition int32) {
			set.Add(topic, partition)
			readers[TopicPartition{Topic: topic, Partition: partition}] = &g.Members[i]
		})
	}
	set.Sorted().Each(func(topic string, partition int32) {
		r := GroupPartition{Topic: topic, Partition: partition, Reader: readers[TopicPartition{Topic: topic, Partition: partition}]}
		if r.Reader != nil {
			r.Member = &r.Reader.ID
		}
		if at, ok := committed.Lookup(topic, partition); ok && at.At >= 0 {
			r.Committed = new(at.At)
		}
		g.Partitions = append(g.Partitions, r)
	})
}

// SetLag fills in the end offsets, the lag and the missed records. A total stays unknown if any part
// of it is.
func (g *Group) SetLag(starts Results[TopicPartition, Start], ends Results[TopicPartition, int64]) {
	for i := range g.Partitions {
		r := &g.Partitions[i]
		at := TopicPartition{Topic: r.Topic, Partition: r.Partition}
		r.End = ends.Known(at)

		// Only the broker knows which records a share group has finished after its start offset.
		if start := starts.Known(at); !g.IsShare() && r.Committed != nil && r.End != nil && start != nil {
			r.Lag = new(start.Lag(*r.Committed, *r.End))
			r.Missed = new(start.Missed(*r.Committed))
			r.Start = start.Offset
		}
	}

	g.Lag = g.total(func(p GroupPartition) *int64 { return p.Lag })
	g.Missed = g.total(func(p GroupPartition) *int64 { return p.Missed })
	g.Locked = g.total(func(p GroupPartition) *int64 { return p.Locked })
	g.DeadLetters = g.total(func(p GroupPartition) *int64 { return p.DeadLetters })

	g.Delayed, g.Held, g.Blocked, g.Stops = 0, 0, 0, nil
	for _, p := range g.Partitions {
		g.Delayed += p.Delayed
		g.addFlow(p)
	}
}

// total adds up a value of the partitions that have an offset. It is nil if there are none, or if
// one of the values is unknown.
func (g *Group) total(value func(GroupPartition) *int64) *int64 {
	if !g.HasCommitted() {
		return nil
	}

	var sum int64
	for _, p := range g.Partitions {
		switch v := value(p); {
		case v != nil:
			sum += *v
		case p.HasOffset():
			return nil
		}
	}
	return &sum
}

// HasCommitted reports whether the group has committed any offset.
func (g *Group) HasCommitted() bool {
	return slices.ContainsFunc(g.Partitions, GroupPartition.HasOffset)
}

// LagByTopic returns the lag in each topic for which the group has committed an offset. A lag is
// nil if any part of it is unknown.
func (g *Group) LagByTopic() map[string]*int64 {
	lags := make(map[string]*int64)
	for _, p := range g.Partitions {
		switch sum, seen := lags[p.Topic]; {
		case !p.HasOffset() && p.Lag == nil:
		case p.Lag == nil:
			lags[p.Topic] = nil
		case !seen:
			lags[p.Topic] = new(*p.Lag)
		case sum != nil:
			*sum += *p.Lag
		}
	}
	return lags
}

package adminclient

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// GroupPartition is a group's position in one partition.
type GroupPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Committed is the offset at which the group resumes, or null if it has none.
	Committed *int64 `json:"committed_offset"`
	End       *int64 `json:"end_offset"` // the offset of the next record
	Lag       *int64 `json:"lag"`        // the records left to read, or null without a commit
	// Missed is the number of records after the commit that are deleted, or null without a commit.
	Missed *int64  `json:"missed"`
	Start  int64   `json:"-"`         // the log start offset, if Missed is set
	Member *string `json:"member_id"` // the assigned member, or null
	Reader *Member `json:"-"`         // the assigned member, or nil
	// LastStable is where an open transaction holds read_committed consumers. It is absent if they
	// can read to the end.
	LastStable *int64 `json:"last_stable_offset,omitempty"`
}

// LearnTopicIDs must precede a request for the committed offsets of many groups. OffsetFetch returns
// topic IDs. The client looks up those that it has not seen in one request, with an entry for each
// group and topic, which can exceed the broker's limit.
func (c *Client) LearnTopicIDs(ctx context.Context) {
	_, _ = c.AllTopics(ctx) // the later request reports a failure
}

// DescribeGroups describes consumer groups with their partitions, but without end offsets and lag.
// The error for a missing group is ErrNoGroup.
func (c *Client) DescribeGroups(ctx context.Context, set GroupSet) Results[string, Group] {
	groups, described := c.GroupMembers(ctx, set), make(GroupSet, len(set))
	for node, names := range set { // do not wait for a failed coordinator twice
		described[node] = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return groups[name].Err != nil })
	}
	for name, committed := range c.CommittedOffsets(ctx, described) {
		g := groups[name].Value
		g.SetPartitions(committed.Value)
		groups[name] = Result[Group]{g, committed.Err}
	}
	return groups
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

// MeasureLag fills in the end offsets and the lag of groups, and adds the offsets that it could not
// get to missing. It returns the partitions whose leaders have responded, and the end offsets.
//
// A member's assignment can name anything, so a partition that does not exist is no failure, and a
// name that checkTopic rejects is not looked up.
func (l *Leaders) MeasureLag(ctx context.Context, groups []Group, checkTopic func(string) error, missing *Failures) ([]TopicPartition, Results[TopicPartition, int64]) {
	var set kadm.TopicsSet
	for _, g := range groups {
		for _, p := range g.Partitions {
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
	var lag, missed int64
	known := g.HasCommitted()
	for i := range g.Partitions {
		r := &g.Partitions[i]
		at := TopicPartition{Topic: r.Topic, Partition: r.Partition}
		r.End = ends.Known(at)
		switch start := starts.Known(at); {
		case r.Committed == nil:
		case r.End == nil || start == nil:
			known = false
		default:
			r.Lag = new(start.Lag(*r.Committed, *r.End))
			r.Missed = new(start.Missed(*r.Committed))
			r.Start = start.Offset
			lag, missed = lag+*r.Lag, missed+*r.Missed
		}
	}
	if known {
		g.Lag, g.Missed = &lag, &missed
	}
}

// HasCommitted reports whether the group has committed any offset.
func (g *Group) HasCommitted() bool {
	return slices.ContainsFunc(g.Partitions, func(r GroupPartition) bool { return r.Committed != nil })
}

// LagByTopic returns the lag in each topic for which the group has committed an offset. A lag is
// nil if any part of it is unknown.
func (g *Group) LagByTopic() map[string]*int64 {
	lags := make(map[string]*int64)
	for _, p := range g.Partitions {
		switch sum, seen := lags[p.Topic]; {
		case p.Committed == nil:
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

package adminclient

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ShareType is the type and the protocol type of a share group, and the type of its members.
const ShareType = "share"

// shareLeaderWait is how long a coordinator waits for a partition's leader that does not respond.
// A request that ended sooner would lose the other partitions too.
const shareLeaderWait = 3 * time.Second

// IsShare reports whether g is a share group.
func (g *Group) IsShare() bool { return g.Type == ShareType }

// LacksAPI reports whether err means that the broker does not have a request's API, or has it
// turned off. franz-go does not export its own error for that.
func LacksAPI(err error) bool {
	return err != nil && (errors.Is(err, kerr.UnsupportedVersion) || strings.Contains(err.Error(), "broker is too old"))
}

// ResponseError returns the error of a response's code and message, or nil. Unlike BrokerError, it
// always wraps the code.
func ResponseError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || message == nil || *message == "" {
		return err
	}
	return CodedError{*message, err}
}

// describeShareType updates got for those of names that are share groups.
func (c *Client) describeShareType(ctx context.Context, names []string, got Results[string, Group]) {
	for _, shard := range c.Kafka.RequestSharded(ctx, &kmsg.ShareGroupDescribeRequest{GroupIDs: names}) {
		if shard.Err != nil {
			if req, ok := shard.Req.(*kmsg.ShareGroupDescribeRequest); ok && !LacksAPI(shard.Err) {
				for _, name := range req.GroupIDs {
					got[name] = Result[Group]{Err: shard.Err}
				}
			}
			continue
		}

		for _, g := range shard.Resp.(*kmsg.ShareGroupDescribeResponse).Groups {
			switch err := descriptionError(g.ErrorCode); {
			case err == nil || errors.Is(err, kerr.TopicAuthorizationFailed): // which still shows the type
				got[g.GroupID] = Result[Group]{Value: shareGroup(g, shard.Meta.NodeID), Err: err}
			case !errors.Is(err, kerr.GroupIDNotFound) && !LacksAPI(err):
				got[g.GroupID] = Result[Group]{Err: err}
			}
		}
	}
}

func shareGroup(g kmsg.ShareGroupDescribeResponseGroup, coordinator int32) Group {
	members := make([]Member, len(g.Members))
	for i, m := range g.Members {
		members[i] = Member{
			ID:     m.MemberID,
			Client: m.ClientID,
			Host:   m.ClientHost,
			Type:   ShareType,
			Epoch:  new(m.MemberEpoch),
			Topics: slices.Sorted(slices.Values(m.SubscribedTopicNames)),
		}
		for _, t := range m.Assignment.TopicPartitions {
			members[i].Assigned.Add(t.Topic, t.Partitions...)
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })

	return Group{
		Group:        g.GroupID,
		Type:         ShareType,
		Epoch:        new(g.GroupEpoch),
		State:        g.GroupState,
		ProtocolType: ShareType,
		Protocol:     g.Assignor,
		Coordinator:  coordinator,
		Members:      members,
	}
}

// SharePartitions returns the partitions in which share groups have state, with their start
// offsets, lag and locks. A partition can have an error of its own.
func (c *Client) SharePartitions(ctx context.Context, set GroupSet) Results[string, []GroupPartition] {
	return onlyVisible(c.describeShareOffsets(ctx, set, shareOffsetsQuery{}))
}

// ExportShareGroups is SharePartitions with the groups' deliveries, if the cluster has version 6.
func (c *Client) ExportShareGroups(ctx context.Context, set GroupSet) Results[string, []GroupPartition] {
	var query shareOffsetsQuery
	wire.SetDeliveries(&query.UnknownTags, "")

	results := onlyVisible(c.describeShareOffsets(ctx, set, query))
	for name, r := range results {
		if r.Err == nil {
			r.Err = c.exportRest(ctx, name, query, r.Value)
			results[name] = r
		}
	}
	return results
}

// exportRest replaces the partitions of a group that did not fit a response, with as many requests as
// that takes.
func (c *Client) exportRest(ctx context.Context, group string, query shareOffsetsQuery, list []GroupPartition) error {
	for before := len(list) + 1; ; {
		missing := make(map[TopicPartition]*GroupPartition)
		for i, p := range list {
			if errors.Is(p.Err, kerr.CoordinatorLoadInProgress) {
				missing[TopicPartition{p.Topic, p.Partition}] = &list[i]
			}
		}
		if len(missing) == 0 || len(missing) == before {
			return nil
		}
		before = len(missing)

		query.Topics = nil
		for _, t := range ByTopic(slices.SortedFunc(maps.Keys(missing), TopicPartition.Compare)) {
			query.Topics = append(query.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		r := c.describeShareOffsets(ctx, GroupSet{AnyCoordinator: {group}}, query)[group]
		if r.Err != nil {
			return r.Err
		}

		for _, p := range r.Value.part {
			if asked := missing[TopicPartition{p.Topic, p.Partition}]; asked != nil {
				*asked = p
			}
		}
	}
}

type (
	shareOffsetsQuery = kmsg.DescribeShareGroupOffsetsRequestGroup
	visiblePartitions = visible[[]GroupPartition]
)

// describeShareOffsets sends DescribeShareGroupOffsets requests with the same query for each group.
func (c *Client) describeShareOffsets(ctx context.Context, set GroupSet, query shareOffsetsQuery) Results[string, visiblePartitions] {
	patient := *c
	patient.Timeouts.Request += shareLeaderWait
	return AskCoordinators(ctx, &patient, kmsg.ACLOperationDescribe, set, func(ctx context.Context, page []string) (Results[string, visiblePartitions], error) {
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		for _, name := range page {
			req.Groups = append(req.Groups, shareOffsetsQuery{GroupID: name, Topics: query.Topics, UnknownTags: query.UnknownTags})
		}

		got := make(Results[string, visiblePartitions], len(page))
		var failure error
		for _, shard := range c.Kafka.RequestSharded(ctx, req) {
			if shard.Err != nil {
				failure = shard.Err
				continue
			}
			for _, g := range shard.Resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
				partitions := visiblePartitions{part: sharePartitions(g), hiddenTopics: wire.HasHidden(&g.UnknownTags)}
				got[g.GroupID] = Result[visiblePartitions]{Value: partitions, Err: kerr.ErrorForCode(g.ErrorCode)}
			}
		}
		return got, failure
	})
}

func sharePartitions(g kmsg.DescribeShareGroupOffsetsResponseGroup) (list []GroupPartition) {
	for _, t := range g.Topics {
		for i := range t.Partitions {
			list = append(list, sharePartition(t.Topic, &t.Partitions[i]))
		}
	}
	return list
}

func sharePartition(topic string, p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) GroupPartition {
	r := GroupPartition{Topic: topic, Partition: p.Partition, Err: kerr.ErrorForCode(p.ErrorCode)}
	r.setFlow(wire.ShareFlowOf(p))
	if r.Err != nil {
		return r
	}

	// OnceMQ also reports the backlog of a partition in which the group has yet to start.
	if p.StartOffset >= 0 {
		r.Committed = new(p.StartOffset)
	}
	if p.Lag >= 0 {
		r.Lag = new(p.Lag)
	}
	if locks, reported := wire.ShareLocksOf(p); reported {
		r.Locked = &locks.Locked
		r.DeadLetters = &locks.DeadLetters
		r.Delayed = locks.Delayed
	}
	if deliveries, reported := wire.DeliveriesOf(&p.UnknownTags); reported {
		r.Deliveries = new(share.Deliveries(deliveries))
	}
	return r
}

func (p *GroupPartition) setFlow(f wire.ShareFlow) {
	p.Held = f.Held
	p.Blocked = f.Blocked
	p.Ordered = f.Ordered
	p.Stopped = unknownStop
	if stop := share.Stop(f.Stop); stop < share.Stops {
		p.Stopped = stop.String()
	}
}

// unknownStop is GroupPartition.Stopped for a reason that only a newer broker has.
const unknownStop = "unknown"

// Available returns how many records a share group has to deliver in a partition whose lag is known.
// They include the delayed ones, the held ones with those behind them, and the locked ones if the broker
// does not report those.
func (p GroupPartition) Available() int64 {
	if p.Locked == nil {
		return *p.Lag
	}
	return *p.Lag - *p.Locked - *p.DeadLetters
}

// setSharePartitions lists the partitions with state, and the other assigned ones.
func (g *Group) setSharePartitions(withState []GroupPartition) {
	var set kadm.TopicsSet
	for _, m := range g.Members {
		m.Assigned.Each(func(topic string, partition int32) { set.Add(topic, partition) })
	}

	states := make(map[TopicPartition]GroupPartition, len(withState))
	for _, p := range withState {
		set.Add(p.Topic, p.Partition)
		states[TopicPartition{p.Topic, p.Partition}] = p
	}

	g.Partitions = []GroupPartition{}
	set.Sorted().Each(func(topic string, partition int32) {
		p := states[TopicPartition{topic, partition}]
		p.Topic = topic
		p.Partition = partition
		g.Partitions = append(g.Partitions, p)
	})
}

// addFlow adds what keeps the records of one partition waiting.
func (g *Group) addFlow(p GroupPartition) {
	g.Held += p.Held
	g.Blocked += p.Blocked
	g.Ordered = g.Ordered || p.Ordered
	g.Paused = g.Paused || p.Stopped == share.Paused.String()

	if p.Stopped != "" {
		if g.Stops == nil {
			g.Stops = map[string]int{}
		}
		g.Stops[p.Stopped]++
	}
}

// AlterStartOffsets gives a share group new start offsets, and discards its delivery state in those
// partitions. The coordinator accepts that only while the group has no members, and otherwise the
// error is ErrMemberJoined.
func (c *Client) AlterStartOffsets(ctx context.Context, group string, list []ResetPartition) Results[TopicPartition, struct{}] {
	return c.putStartOffsets(ctx, group, list, func(*kmsg.AlterShareGroupOffsetsRequest) {})
}

// InitStartOffsets gives a share group start offsets only in the partitions where it has none. The
// group may have members. The cluster must have version 5, or existing offsets are replaced.
func (c *Client) InitStartOffsets(ctx context.Context, group string, list []ResetPartition) Results[TopicPartition, struct{}] {
	return c.putStartOffsets(ctx, group, list, wire.KeepOffsets)
}

// putStartOffsets sends AlterShareGroupOffsets requests, which extend may add to.
func (c *Client) putStartOffsets(ctx context.Context, group string, list []ResetPartition, extend func(*kmsg.AlterShareGroupOffsetsRequest)) Results[TopicPartition, struct{}] {
	partitions := make([]TopicPartition, len(list))
	targets := make(map[TopicPartition]ResetPartition, len(list))
	for i, p := range list {
		partitions[i] = TopicPartition{p.Topic, p.Partition}
		targets[partitions[i]] = p
	}
	size := func(p TopicPartition) int { return len(group) + len(p.Topic) + len(targets[p].Deliveries) }

	results := AskInPages(ctx, c.commitPages(), partitions, size, func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, struct{}], error) {
		req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group}
		extend(req)
		for _, t := range ByTopic(page) {
			topic := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: t.Topic}
			for _, partition := range t.Partitions {
				target := targets[TopicPartition{t.Topic, partition}]
				row := kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: partition, StartOffset: target.New}
				if target.Deliveries != "" {
					wire.SetDeliveries(&row.UnknownTags, string(target.Deliveries))
				}
				topic.Partitions = append(topic.Partitions, row)
			}
			req.Topics = append(req.Topics, topic)
		}

		resp, err := req.RequestWith(ctx, c.Kafka)
		if err == nil {
			err = ResponseError(resp.ErrorCode, resp.ErrorMessage)
		}
		switch {
		case errors.Is(err, kerr.NonEmptyGroup):
			return nil, ErrMemberJoined
		case LacksAPI(err):
			return nil, ErrNoShareGroups
		case err != nil:
			return nil, Simplify(err)
		}

		got := make(Results[TopicPartition, struct{}], len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[TopicPartition{t.Topic, p.Partition}] = Result[struct{}]{Err: ResponseError(p.ErrorCode, p.ErrorMessage)}
			}
		}
		return got, nil
	})
	return nameGroupDenials(results, kmsg.ACLOperationRead, group)
}

// ErrNoShareGroups explains LacksAPI for a request of a share group.
var ErrNoShareGroups error = CodedError{
	"the cluster does not support share groups: on OnceMQ, upgrade all nodes and run `oncemq cluster finalize`", kerr.UnsupportedVersion,
}

// DeleteStartOffsets deletes the state of a share group without members in whole topics.
func (c *Client) DeleteStartOffsets(ctx context.Context, group string, topics []string) Results[string, struct{}] {
	return AskAboutTopics(ctx, c.topicPages(), kmsg.ACLOperationRead, topics, func(ctx context.Context, page []string) (Results[string, struct{}], error) {
		req := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: group}
		for _, topic := range page {
			req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: topic})
		}

		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, AboutGroup(err, kmsg.ACLOperationDelete, group)
		}

		got := make(Results[string, struct{}], len(page))
		for _, t := range resp.Topics {
			got[t.Topic] = Result[struct{}]{Err: ResponseError(t.ErrorCode, t.ErrorMessage)}
		}
		return got, AboutGroup(ResponseError(resp.ErrorCode, resp.ErrorMessage), kmsg.ACLOperationDelete, group)
	})
}

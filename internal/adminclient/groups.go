package adminclient

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The types of consumer groups and of their members, named after the protocol that they use.
const (
	classicType  = "classic"
	consumerType = "consumer" // KIP-848
)

// Group is a consumer group or a share group. Unknown values are null.
type Group struct {
	Group string `json:"group"`
	Type  string `json:"type"`        // "classic", "consumer" or "share"
	Epoch *int32 `json:"group_epoch"` // null for a classic group
	State string `json:"state"`       // the state, such as "Stable"
	// ProtocolType is usually "consumer", and empty if the group never had members.
	ProtocolType string `json:"protocol_type"`
	Protocol     string `json:"protocol"`    // the partition assignor
	Coordinator  int32  `json:"coordinator"` // the coordinator's node ID
	// Lag is the total lag, or null if it is unknown or nothing is committed.
	Lag *int64 `json:"lag"`
	// Missed is the total of the missed records, or null if the lag is, and for a share group.
	Missed *int64 `json:"missed"`
	// Locked is the total of a share group's locked records, if it is known. Only OnceMQ reports it.
	Locked *int64 `json:"locked,omitempty"`
	// DeadLetters is the total of its records that wait for their dead letters, likewise.
	DeadLetters *int64   `json:"waiting_dead_letters,omitempty"`
	Members     []Member `json:"members"`
	// Partitions holds the partitions with a committed offset or an assigned member.
	Partitions []GroupPartition `json:"partitions"`
	// Delayed is the total of a share group's records that wait for their next attempt, as far as
	// they are known. It is absent if there are none.
	Delayed int64 `json:"delayed,omitempty"`
	// Ordered is true if a share group has partitions and share.order=key, and else absent.
	Ordered bool `json:"ordered,omitempty"`
	// Paused is true if a share group has partitions and is paused, and else absent.
	Paused bool `json:"paused,omitempty"`
	// Held is the total of an ordered queue's held keys, as far as they are known. It is absent if there
	// are none.
	Held int64 `json:"held_keys,omitempty"`
	// Blocked is the total of the records that wait behind the failed ones of those keys, likewise.
	Blocked int64 `json:"blocked,omitempty"`
	// Stops is the number of stopped partitions for each reason: "paused", "unfinished_limit",
	// "dead_letter_limit", "order_changing" or "undecodable". It is absent if there are none.
	Stops map[string]int `json:"stopped_partitions,omitempty"`
	// Holds has the first of the held keys. It is absent if there are none.
	Holds []HeldKey `json:"holds,omitempty"`
	OpenLetters
	// Idle is how long a consumer group has had no member and no commit, in milliseconds. It is null
	// for a share group. Only OnceMQ reports it, from cluster version 6.
	Idle *int64 `json:"idle_ms"`
	// HiddenTopics is true if the totals and the partitions leave out topics that you may not
	// describe, and else absent. Only OnceMQ reports it.
	HiddenTopics bool `json:"hidden_topics,omitempty"`
}

// Member is a member of a group.
type Member struct {
	ID       string  `json:"member_id"`   // the ID that the member has in the group
	Instance *string `json:"instance_id"` // null unless the member is static
	Client   string  `json:"client_id"`   // the member's client.id
	Host     string  `json:"host"`        // the member's address
	// Type is "classic", "consumer" or "share", or empty if the broker does not report it.
	Type string `json:"type"`
	// Epoch is the group epoch that the member has reached. It is -2 for a static member that is
	// away, and null in a classic group.
	Epoch *int32 `json:"member_epoch"`
	// Topics are those that a member of a share group subscribes to.
	Topics   []string       `json:"topics,omitempty"`
	Assigned kadm.TopicsSet `json:"-"` // nil if the member is not a consumer
}

// ErrNoGroup means that a group does not exist.
var ErrNoGroup = errors.New("it does not exist; see `oncemq group list`")

// GroupMembers describes groups of any type without their partitions and lag. The error for a missing
// group is ErrNoGroup.
func (c *Client) GroupMembers(ctx context.Context, set GroupSet) Results[string, Group] {
	return AskCoordinators(ctx, c, kmsg.ACLOperationDescribe, set, func(ctx context.Context, page []string) (Results[string, Group], error) {
		got, err := c.describeClassicType(ctx, page)

		// Each type has an API of its own, to which the groups of other types do not exist.
		if others := notFound(got); len(others) > 0 {
			c.describeConsumerType(ctx, others, got)
		}
		if others := notFound(got); len(others) > 0 {
			c.describeShareType(ctx, others, got)
		}
		return got, err
	})
}

func notFound(groups Results[string, Group]) (names []string) {
	for name, g := range groups {
		if errors.Is(g.Err, ErrNoGroup) {
			names = append(names, name)
		}
	}
	return names
}

// CommittedOffsets returns the committed offsets of consumer groups. An error for one partition is
// an error for its group.
func (c *Client) CommittedOffsets(ctx context.Context, set GroupSet) Results[string, kadm.OffsetResponses] {
	return onlyVisible(c.committedOffsets(ctx, set))
}

// visible is the part of a group's state in the topics that the caller may describe.
type visible[V any] struct {
	part         V
	hiddenTopics bool // the group has more
}

func onlyVisible[V any](rs Results[string, visible[V]]) Results[string, V] {
	parts := make(Results[string, V], len(rs))
	for name, r := range rs {
		parts[name] = Result[V]{Value: r.Value.part, Err: r.Err}
	}
	return parts
}

type visibleOffsets = visible[kadm.OffsetResponses]

// committedOffsets does not use kadm, which drops tagged fields.
func (c *Client) committedOffsets(ctx context.Context, set GroupSet) Results[string, visibleOffsets] {
	return AskCoordinators(ctx, c, kmsg.ACLOperationDescribe, set, func(ctx context.Context, page []string) (Results[string, visibleOffsets], error) {
		req := kmsg.NewPtrOffsetFetchRequest()
		for _, name := range page {
			group := kmsg.NewOffsetFetchRequestGroup()
			group.Group = name
			req.Groups = append(req.Groups, group)
		}

		got := make(Results[string, visibleOffsets], len(page))
		for _, shard := range c.Kafka.RequestSharded(ctx, req) {
			if shard.Err != nil {
				for _, g := range shard.Req.(*kmsg.OffsetFetchRequest).Groups {
					got[g.Group] = Result[visibleOffsets]{Err: shard.Err}
				}
				continue
			}
			for _, g := range shard.Resp.(*kmsg.OffsetFetchResponse).Groups {
				offsets := visibleOffsets{part: offsetsOf(g), hiddenTopics: wire.HasHidden(&g.UnknownTags)}
				got[g.Group] = Result[visibleOffsets]{Value: offsets, Err: cmp.Or(kerr.ErrorForCode(g.ErrorCode), offsets.part.Error())}
			}
		}
		return got, nil
	})
}

func offsetsOf(g kmsg.OffsetFetchResponseGroup) kadm.OffsetResponses {
	offsets := make(kadm.OffsetResponses, len(g.Topics))
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			at := kadm.Offset{
				Topic: t.Topic, TopicID: t.TopicID, Partition: p.Partition,
				At: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: *cmp.Or(p.Metadata, new("")),
			}
			offsets.Add(kadm.OffsetResponse{Offset: at, Err: kerr.ErrorForCode(p.ErrorCode)})
		}
	}
	return offsets
}

// describeClassicType does not use kadm, which decodes whatever the members have sent without a limit.
func (c *Client) describeClassicType(ctx context.Context, names []string) (Results[string, Group], error) {
	got, failed := make(Results[string, Group], len(names)), kadm.ShardErrors{Name: kmsg.DescribeGroups.Name()}
	for _, shard := range c.Kafka.RequestSharded(ctx, &kmsg.DescribeGroupsRequest{Groups: names}) {
		if shard.Err != nil {
			failed.Errs = append(failed.Errs, kadm.ShardError{Req: shard.Req, Err: shard.Err, Broker: shard.Meta})
			continue
		}
		for _, g := range shard.Resp.(*kmsg.DescribeGroupsResponse).Groups {
			err := kerr.ErrorForCode(g.ErrorCode)
			if err == nil && g.State == "Dead" || errors.Is(err, kerr.GroupIDNotFound) {
				err = ErrNoGroup
			}
			got[g.Group] = Result[Group]{Value: classicGroup(g, shard.Meta.NodeID), Err: err}
		}
	}
	if len(failed.Errs) > 0 {
		return got, &failed
	}
	return got, nil
}

func classicGroup(g kmsg.DescribeGroupsResponseGroup, coordinator int32) Group {
	members := make([]Member, len(g.Members))
	for i, m := range g.Members {
		members[i] = Member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Type: classicType}
		var assignment kmsg.ConsumerMemberAssignment
		if g.ProtocolType == "consumer" {
			_ = wire.DecodeAssignment(m.MemberAssignment, &assignment) // the topics count even if what follows is malformed
		}
		for _, t := range assignment.Topics {
			members[i].Assigned.Add(t.Topic, t.Partitions...)
		}
	}
	order := func(m Member) string { // static members first
		if m.Instance != nil {
			return "0" + *m.Instance
		}
		return "1" + m.ID
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(order(a), order(b)) })
	return Group{Group: g.Group, Type: classicType, State: g.State, ProtocolType: g.ProtocolType, Protocol: g.Protocol,
		Coordinator: coordinator, Members: members}
}

// describeConsumerType updates got for groups that are not classic ones. It does not use kadm,
// which fails the whole request if the ACLs deny one group.
func (c *Client) describeConsumerType(ctx context.Context, names []string, got Results[string, Group]) {
	for _, shard := range c.Kafka.RequestSharded(ctx, &kmsg.ConsumerGroupDescribeRequest{Groups: names}) {
		if shard.Err != nil {
			// A broker without the API has no such groups.
			if req, ok := shard.Req.(*kmsg.ConsumerGroupDescribeRequest); ok && !LacksAPI(shard.Err) {
				for _, name := range req.Groups {
					got[name] = Result[Group]{Err: shard.Err}
				}
			}
			continue
		}
		for _, g := range shard.Resp.(*kmsg.ConsumerGroupDescribeResponse).Groups {
			if g.ErrorCode != kerr.GroupIDNotFound.Code && g.ErrorCode != kerr.UnsupportedVersion.Code {
				got[g.Group] = Result[Group]{Value: consumerTypeGroup(g, shard.Meta.NodeID), Err: descriptionError(g.ErrorCode)}
			}
		}
	}
}

// descriptionError returns the error of a group whose description has its members' topics, or nil.
func descriptionError(code int16) error {
	if code == kerr.TopicAuthorizationFailed.Code {
		return WithMessage(kerr.TopicAuthorizationFailed, wire.NeedsSubscribedTopics)
	}
	return kerr.ErrorForCode(code)
}

func consumerTypeGroup(g kmsg.ConsumerGroupDescribeResponseGroup, coordinator int32) Group {
	types := map[int8]string{0: classicType, 1: consumerType}
	members := make([]Member, len(g.Members))
	for i, m := range g.Members {
		members[i] = Member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost,
			Type: types[m.MemberType], Epoch: new(m.MemberEpoch)}
		for _, t := range m.Assignment.TopicPartitions {
			members[i].Assigned.Add(t.Topic, t.Partitions...)
		}
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return Group{Group: g.Group, Type: consumerType, Epoch: new(g.Epoch), State: g.State, ProtocolType: "consumer", Protocol: g.AssignorName,
		Coordinator: coordinator, Members: members}
}

// ListedGroup is the summary of a group.
type ListedGroup struct {
	Group string `json:"group"`
	State string `json:"state"` // the state, such as "Stable"
	// ProtocolType is usually "consumer", and empty if the group never had members.
	ProtocolType string `json:"protocol_type"`
	Members      *int   `json:"member_count"` // the number of members
	Type         string `json:"type"`         // "classic", "consumer" or "share"
	Coordinator  int32  `json:"-"`
	// Idle is how long a consumer group has had no member and no commit, in milliseconds. It is null
	// for a share group. Only OnceMQ reports it, from cluster version 6.
	Idle *int64 `json:"idle_ms"`
	OpenLetters
}

// ByCoordinator returns the names of groups.
func ByCoordinator(groups []ListedGroup) GroupSet {
	set := make(GroupSet)
	for _, g := range groups {
		set[g.Coordinator] = append(set[g.Coordinator], g.Group)
	}
	return set
}

// ListGroups returns the groups in the given states, or all, sorted by name and without
// their member counts. It adds what it could not list to missing.
func (l *Leaders) ListGroups(ctx context.Context, states []string, missing *Failures) []ListedGroup {
	c := l.c
	req := kmsg.ListGroupsRequest{StatesFilter: states}
	wire.RequestIdle(&req.UnknownTags)
	wire.SetHidden(&req.UnknownTags)

	partitions, responses, err := askCoordinatorsOf(ctx, l, OffsetsTopic, func(ctx context.Context, leader *kgo.Broker) (*kmsg.ListGroupsResponse, error) {
		resp, err := new(req).RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	})
	missing.Add(err, "list groups: get metadata of topic %s", OffsetsTopic)
	if partitions == nil {
		listed, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (groupListing, error) { return c.listOnAllBrokers(ctx, req) })
		missing.Add(err, "list groups")
		missing.Hidden = missing.Hidden || listed.hidden
		return listed.sorted()
	}
	var listed groupListing
	merged := make(map[*kmsg.ListGroupsResponse]bool)
	for _, p := range partitions {
		r := responses[p]
		missing.Add(r.Err, "list the groups stored in %v", p)
		if r.Value == nil || merged[r.Value] {
			continue
		}
		merged[r.Value] = true
		listed.add(r.Value, l.Of(p))
	}
	missing.Hidden = missing.Hidden || listed.hidden
	return listed.sorted()
}

// listOnAllBrokers is for a user who may not describe the coordinators' topic. With an error, it
// returns the groups of the brokers that have responded.
func (c *Client) listOnAllBrokers(ctx context.Context, req kmsg.ListGroupsRequest) (groupListing, error) {
	var listed groupListing
	var failure error
	for _, shard := range c.Kafka.RequestSharded(ctx, &req) {
		err := shard.Err
		if resp, responded := shard.Resp.(*kmsg.ListGroupsResponse); responded && err == nil {
			listed.add(resp, shard.Meta.NodeID)
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		failure = cmp.Or(failure, err)
	}
	return listed, failure
}

// askCoordinatorsOf sends a listing request to the leaders of a coordinator's topic, and returns
// the result for each partition. It returns no partitions if the topic is missing or denied, which
// is no error, or if its lookup fails.
//
// Asking all brokers is not enough: the metadata omits a broker that is down, and no broker lists
// the state of a partition without a leader. So every partition must be covered by a response from
// its leader.
func askCoordinatorsOf[R any](ctx context.Context, l *Leaders, name string, ask func(context.Context, *kgo.Broker) (*R, error)) ([]TopicPartition, Results[TopicPartition, *R], error) {
	topic := l.c.LookupTopics(ctx, []string{name})[name]
	if errors.Is(topic.Err, kerr.UnknownTopicOrPartition) || errors.Is(topic.Err, kerr.TopicAuthorizationFailed) {
		return nil, nil, nil
	} else if topic.Err != nil {
		return nil, nil, topic.Err
	}
	partitions := PartitionsOf(name, slices.Sorted(maps.Keys(topic.Value.Partitions)))
	l.Topics[name] = topic.Value
	onePage := Paging{Items: len(partitions), Bytes: math.MaxInt, Timeout: l.c.Timeouts.Leader}
	return partitions, AskLeaders(ctx, l, onePage, partitions, func(ctx context.Context, leader *kgo.Broker, led []TopicPartition) (Results[TopicPartition, *R], error) {
		resp, rejection := ask(ctx, leader)
		if resp == nil {
			return nil, rejection
		}
		got := make(Results[TopicPartition, *R])
		// A broker that has lost a partition omits its state without an error.
		after := l.c.LookupTopics(ctx, []string{name})[name]
		for _, p := range led {
			err := cmp.Or(rejection, after.Err)
			if err == nil && after.Value.Partitions[p.Partition].Leader != l.Of(p) {
				err = kerr.NotCoordinator
			}
			got[p] = Result[*R]{Value: resp, Err: err}
		}
		return got, nil
	}), nil
}

// groupListing merges ListGroups responses. The zero value is empty.
type groupListing struct {
	byName map[string]ListedGroup
	hidden bool
}

func (m *groupListing) add(resp *kmsg.ListGroupsResponse, coordinator int32) {
	if m.byName == nil {
		m.byName = make(map[string]ListedGroup)
	}
	m.hidden = m.hidden || wire.HasHidden(&resp.UnknownTags)
	for _, g := range resp.Groups {
		m.byName[g.Group] = ListedGroup{
			Group: g.Group, State: g.GroupState, ProtocolType: g.ProtocolType, Coordinator: coordinator,
			Type: cmp.Or(strings.ToLower(g.GroupType), classicType), // old brokers have no other
			Idle: idleMillis(&g.UnknownTags),
		}
	}
}

func (m *groupListing) sorted() []ListedGroup {
	list := slices.AppendSeq(make([]ListedGroup, 0, len(m.byName)), maps.Values(m.byName))
	slices.SortFunc(list, func(a, b ListedGroup) int { return cmp.Compare(a.Group, b.Group) })
	return list
}

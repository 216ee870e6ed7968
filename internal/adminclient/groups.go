package adminclient

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The types of consumer groups and of their members, named after the protocol that they use.
const (
	classicType  = "classic"
	consumerType = "consumer" // KIP-848
)

// Group is a consumer group of either type. Unknown values are null.
type Group struct {
	Group        string           `json:"group"`
	Type         string           `json:"type"`
	Epoch        *int32           `json:"group_epoch"` // null for a classic group
	State        string           `json:"state"`
	ProtocolType string           `json:"protocol_type"` // such as "consumer"; empty if it never had members
	Protocol     string           `json:"protocol"`      // partition assignor
	Coordinator  int32            `json:"coordinator"`
	Lag          *int64           `json:"lag"` // sum over the partitions with a committed offset
	Members      []Member         `json:"members"`
	Partitions   []GroupPartition `json:"partitions"`
}

// Member is a member of a consumer group.
type Member struct {
	ID       string         `json:"member_id"`
	Instance *string        `json:"instance_id"` // null unless the member is static
	Client   string         `json:"client_id"`
	Host     string         `json:"host"`
	Type     string         `json:"type"`         // empty if the broker does not report it
	Epoch    *int32         `json:"member_epoch"` // null in a classic group
	Assigned kadm.TopicsSet `json:"-"`            // nil if the member is not a consumer
}

// ErrNoGroup means that a consumer group does not exist.
var ErrNoGroup = errors.New("it does not exist; see `oncemq group list`")

// GroupSet names consumer groups by the node ID of their coordinator, or under AnyCoordinator.
type GroupSet map[int32][]string

// AnyCoordinator is the key in a GroupSet of the groups whose coordinator is not known.
const AnyCoordinator = -1

// AskCoordinators is AskInPages for consumer groups. The client routes and retries the requests.
func AskCoordinators[V any](ctx context.Context, c *Client, set GroupSet, ask func(ctx context.Context, page []string) (Results[string, V], error)) Results[string, V] {
	pages := Paging{100, ShortPageBytes, c.Timeouts.Request} // a group can have thousands of members and offsets
	return AskNodes(set, func(_ int32, names []string) Results[string, V] {
		return AskInPages(ctx, pages, names, NameBytes, ask)
	})
}

// GroupMembers describes consumer groups without their partitions and lag. The error for a missing
// group is ErrNoGroup.
func (c *Client) GroupMembers(ctx context.Context, set GroupSet) Results[string, Group] {
	return AskCoordinators(ctx, c, set, func(ctx context.Context, page []string) (Results[string, Group], error) {
		// Retry, because the cluster's first group request creates the offsets topic.
		classic, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (kadm.DescribedGroups, error) { return c.Admin.DescribeGroups(ctx, page...) })
		got := make(Results[string, Group], len(page))
		var others []string
		for name, g := range classic {
			if g.Err == nil && g.State == "Dead" || errors.Is(g.Err, kerr.GroupIDNotFound) {
				g.Err = ErrNoGroup
				others = append(others, name)
			}
			got[name] = Result[Group]{Value: classicGroup(g), Err: g.Err}
		}
		if len(others) > 0 {
			c.describeConsumerType(ctx, others, got)
		}
		return got, err
	})
}

// CommittedOffsets returns the committed offsets of consumer groups. An error for one partition is
// an error for its group.
func (c *Client) CommittedOffsets(ctx context.Context, set GroupSet) Results[string, kadm.OffsetResponses] {
	return AskCoordinators(ctx, c, set, func(ctx context.Context, page []string) (Results[string, kadm.OffsetResponses], error) {
		got := make(Results[string, kadm.OffsetResponses], len(page))
		for name, g := range c.Admin.FetchManyOffsets(ctx, page...) {
			got[name] = Result[kadm.OffsetResponses]{Value: g.Fetched, Err: cmp.Or(g.Err, g.Fetched.Error())}
		}
		return got, nil
	})
}

func classicGroup(g kadm.DescribedGroup) Group {
	members := make([]Member, len(g.Members))
	for i, m := range g.Members {
		members[i] = Member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Type: classicType}
		if assignment, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range assignment.Topics {
				members[i].Assigned.Add(t.Topic, t.Partitions...)
			}
		}
	}
	return Group{Group: g.Group, Type: classicType, State: g.State, ProtocolType: g.ProtocolType, Protocol: g.Protocol,
		Coordinator: g.Coordinator.NodeID, Members: members}
}

// describeConsumerType updates got for groups that are not classic ones. It does not use kadm, which
// fails the whole request if the ACLs deny one group.
func (c *Client) describeConsumerType(ctx context.Context, names []string, got Results[string, Group]) {
	for _, shard := range c.Kafka.RequestSharded(ctx, &kmsg.ConsumerGroupDescribeRequest{Groups: names}) {
		if shard.Err != nil {
			// A broker without the API has no such groups. franz-go does not export that error.
			if req, ok := shard.Req.(*kmsg.ConsumerGroupDescribeRequest); ok && !strings.Contains(shard.Err.Error(), "broker is too old") {
				for _, name := range req.Groups {
					got[name] = Result[Group]{Err: shard.Err}
				}
			}
			continue
		}
		for _, g := range shard.Resp.(*kmsg.ConsumerGroupDescribeResponse).Groups {
			if g.ErrorCode != kerr.GroupIDNotFound.Code && g.ErrorCode != kerr.UnsupportedVersion.Code {
				got[g.Group] = Result[Group]{Value: consumerTypeGroup(g, shard.Meta.NodeID), Err: kerr.ErrorForCode(g.ErrorCode)}
			}
		}
	}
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

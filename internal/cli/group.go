package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// GroupStates are the states of a consumer group. The last two occur only with the KIP-848
// protocol.
var GroupStates = []string{"Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Dead", "Assigning", "Reconciling"}

// ParseGroupStates parses state names, ignoring case. Its errors are usage errors.
func ParseGroupStates(names []string) ([]string, error) {
	states := make([]string, len(names))
	for i, name := range names {
		at := slices.IndexFunc(GroupStates, func(state string) bool { return strings.EqualFold(state, name) })
		if at < 0 {
			return nil, fmt.Errorf("unknown state %q: must be one of %s", name, strings.Join(GroupStates, ", "))
		}
		states[i] = GroupStates[at]
	}
	return states, nil
}

// The types of consumer groups and of their members, named after the protocol that they use.
const (
	classicType  = "classic"
	consumerType = "consumer" // KIP-848
)

// group is a coordinator's description of a consumer group of either type.
type group struct {
	state        string
	protocolType string // such as "consumer" or "connect"; empty if the group never had members
	protocol     string // partition assignor
	coordinator  int32
	members      []member
	epoch        *int32 // nil for a classic group
}

// member is a member of a consumer group.
type member struct {
	ID       string         `json:"member_id"`
	Instance *string        `json:"instance_id"` // null unless the member is static
	Client   string         `json:"client_id"`
	Host     string         `json:"host"`
	Type     string         `json:"type"`         // empty if the broker does not report it
	Epoch    *int32         `json:"member_epoch"` // null in a classic group
	assigned kadm.TopicsSet // nil if the member is not a consumer
}

func (g *group) groupType() string {
	if g.epoch != nil {
		return consumerType
	}
	return classicType
}

// errNoGroup means that a consumer group does not exist.
var errNoGroup = errors.New("it does not exist; see `oncemq group list`")

// groupSet names consumer groups by the node ID of their coordinator, or under anyCoordinator.
type groupSet map[int32][]string

const anyCoordinator = -1

// askCoordinators is AskInPages for consumer groups. The client routes and retries the requests.
func askCoordinators[V any](ctx context.Context, set groupSet, ask func(ctx context.Context, page []string) (adminclient.Results[string, V], error)) adminclient.Results[string, V] {
	return adminclient.AskNodes(set, func(_ int32, names []string) adminclient.Results[string, V] {
		return adminclient.AskInPages(ctx, groupPages, names, adminclient.NameBytes, ask)
	})
}

// groups describes consumer groups. The error for a missing group is errNoGroup.
func (c *connection) groups(ctx context.Context, set groupSet) adminclient.Results[string, group] {
	return askCoordinators(ctx, set, func(ctx context.Context, page []string) (adminclient.Results[string, group], error) {
		// Retry, because the cluster's first group request creates the offsets topic.
		classic, err := withRetry(ctx, func(ctx context.Context) (kadm.DescribedGroups, error) { return c.Admin.DescribeGroups(ctx, page...) })
		got := make(adminclient.Results[string, group], len(page))
		var others []string
		for name, g := range classic {
			if g.Err == nil && g.State == "Dead" || errors.Is(g.Err, kerr.GroupIDNotFound) {
				g.Err = errNoGroup
				others = append(others, name)
			}
			got[name] = adminclient.Result[group]{Value: classicGroup(g), Err: g.Err}
		}
		if len(others) > 0 {
			c.describeConsumerType(ctx, others, got)
		}
		return got, err
	})
}

// committedOffsets returns the committed offsets of consumer groups. An error for one partition is
// an error for its group.
func (c *connection) committedOffsets(ctx context.Context, set groupSet) adminclient.Results[string, kadm.OffsetResponses] {
	return askCoordinators(ctx, set, func(ctx context.Context, page []string) (adminclient.Results[string, kadm.OffsetResponses], error) {
		got := make(adminclient.Results[string, kadm.OffsetResponses], len(page))
		for name, g := range c.Admin.FetchManyOffsets(ctx, page...) {
			got[name] = adminclient.Result[kadm.OffsetResponses]{Value: g.Fetched, Err: cmp.Or(g.Err, g.Fetched.Error())}
		}
		return got, nil
	})
}

// committed returns one group's committed offsets.
func (c *connection) committed(ctx context.Context, name string) (kadm.OffsetResponses, error) {
	offsets := c.committedOffsets(ctx, groupSet{anyCoordinator: {name}})[name]
	if offsets.Err != nil {
		return nil, fmt.Errorf("fetch offsets of group %s: %w", escape.Name(name), adminclient.Simplify(offsets.Err))
	}
	return offsets.Value, nil
}

func classicGroup(g kadm.DescribedGroup) group {
	members := make([]member, len(g.Members))
	for i, m := range g.Members {
		members[i] = member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Type: classicType}
		if assignment, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range assignment.Topics {
				members[i].assigned.Add(t.Topic, t.Partitions...)
			}
		}
	}
	return group{g.State, g.ProtocolType, g.Protocol, g.Coordinator.NodeID, members, nil}
}

// describeConsumerType updates got for groups that are not classic ones. It does not use kadm, which
// fails the whole request if the ACLs deny one group.
func (c *connection) describeConsumerType(ctx context.Context, names []string, got adminclient.Results[string, group]) {
	for _, shard := range c.Kafka.RequestSharded(ctx, &kmsg.ConsumerGroupDescribeRequest{Groups: names}) {
		if shard.Err != nil {
			// A broker without the API has no such groups. franz-go does not export that error.
			if req, ok := shard.Req.(*kmsg.ConsumerGroupDescribeRequest); ok && !strings.Contains(shard.Err.Error(), "broker is too old") {
				for _, name := range req.Groups {
					got[name] = adminclient.Result[group]{Err: shard.Err}
				}
			}
			continue
		}
		for _, g := range shard.Resp.(*kmsg.ConsumerGroupDescribeResponse).Groups {
			if g.ErrorCode != kerr.GroupIDNotFound.Code && g.ErrorCode != kerr.UnsupportedVersion.Code {
				got[g.Group] = adminclient.Result[group]{Value: consumerTypeGroup(g, shard.Meta.NodeID), Err: kerr.ErrorForCode(g.ErrorCode)}
			}
		}
	}
}

func consumerTypeGroup(g kmsg.ConsumerGroupDescribeResponseGroup, coordinator int32) group {
	types := map[int8]string{0: classicType, 1: consumerType}
	members := make([]member, len(g.Members))
	for i, m := range g.Members {
		members[i] = member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost,
			Type: types[m.MemberType], Epoch: new(m.MemberEpoch)}
		for _, t := range m.Assignment.TopicPartitions {
			members[i].assigned.Add(t.Topic, t.Partitions...)
		}
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.ID, b.ID) })
	return group{g.State, "consumer", g.AssignorName, coordinator, members, new(g.Epoch)}
}

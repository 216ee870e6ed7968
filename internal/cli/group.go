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

// group is a coordinator's description of a consumer group, for the classic or the KIP-848
// protocol.
type group struct {
	state        string
	protocolType string // such as "consumer" or "connect"; empty if the group never had members
	protocol     string // partition assignor
	coordinator  int32
	members      []member
}

// member is a member of a consumer group.
type member struct {
	ID       string         `json:"member_id"`
	Instance *string        `json:"instance_id"` // null unless the member is static
	Client   string         `json:"client_id"`
	Host     string         `json:"host"`
	assigned kadm.TopicsSet // nil if the member is not a consumer
}

// errNoGroup means that a consumer group does not exist.
var errNoGroup = errors.New("it does not exist; see `oncemq group list`")

var errNoCoordinator = errors.New("no coordinator: too few replicas of the offsets topic are up; see `oncemq topic describe " + offsetsTopic + "`")

// groupSet names consumer groups by the node ID of their coordinator, or under anyCoordinator.
type groupSet map[int32][]string

const anyCoordinator = -1

// askCoordinators is askInPages for consumer groups. The client routes and retries the requests.
func askCoordinators[V any](ctx context.Context, set groupSet, ask func(ctx context.Context, page []string) (results[string, V], error)) results[string, V] {
	return askNodes(set, func(_ int32, names []string) results[string, V] {
		return askInPages(ctx, groupPages, names, nameBytes, ask)
	})
}

// groups describes consumer groups. The error for a missing group is errNoGroup.
func (c *connection) groups(ctx context.Context, set groupSet) results[string, group] {
	return askCoordinators(ctx, set, func(ctx context.Context, page []string) (results[string, group], error) {
		// Retry, because the cluster's first group request creates the offsets topic.
		classic, err := withRetry(ctx, func(ctx context.Context) (kadm.DescribedGroups, error) { return c.admin.DescribeGroups(ctx, page...) })
		got := make(results[string, group], len(page))
		var others []string
		for name, g := range classic {
			if g.Err == nil && g.State == "Dead" || errors.Is(g.Err, kerr.GroupIDNotFound) {
				g.Err = errNoGroup
				others = append(others, name)
			}
			got[name] = result[group]{classicGroup(g), g.Err}
		}
		if len(others) > 0 {
			// Ignore the error: a broker without KIP-848 support has no such groups.
			newer, _ := c.admin.DescribeConsumerGroups(ctx, others...)
			for name, g := range newer {
				if g.Err == nil {
					got[name] = result[group]{value: consumerProtocolGroup(g)}
				}
			}
		}
		return got, err
	})
}

// committedOffsets returns the committed offsets of consumer groups. An error for one partition is
// an error for its group.
func (c *connection) committedOffsets(ctx context.Context, set groupSet) results[string, kadm.OffsetResponses] {
	return askCoordinators(ctx, set, func(ctx context.Context, page []string) (results[string, kadm.OffsetResponses], error) {
		got := make(results[string, kadm.OffsetResponses], len(page))
		for name, g := range c.admin.FetchManyOffsets(ctx, page...) {
			got[name] = result[kadm.OffsetResponses]{g.Fetched, cmp.Or(g.Err, g.Fetched.Error())}
		}
		return got, nil
	})
}

// committed returns one group's committed offsets.
func (c *connection) committed(ctx context.Context, name string) (kadm.OffsetResponses, error) {
	offsets := c.committedOffsets(ctx, groupSet{anyCoordinator: {name}})[name]
	if offsets.err != nil {
		return nil, fmt.Errorf("fetch offsets of group %s: %w", escape.Name(name), simplifyError(offsets.err))
	}
	return offsets.value, nil
}

func classicGroup(g kadm.DescribedGroup) group {
	members := make([]member, len(g.Members))
	for i, m := range g.Members {
		members[i] = member{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost}
		if assignment, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range assignment.Topics {
				members[i].assigned.Add(t.Topic, t.Partitions...)
			}
		}
	}
	return group{g.State, g.ProtocolType, g.Protocol, g.Coordinator.NodeID, members}
}

func consumerProtocolGroup(g kadm.DescribedConsumerGroup) group {
	members := make([]member, len(g.Members))
	for i, m := range g.Members {
		members[i] = member{m.MemberID, m.InstanceID, m.ClientID, m.ClientHost, m.Assignment}
	}
	return group{g.State, "consumer", g.AssignorName, g.Coordinator.NodeID, members}
}

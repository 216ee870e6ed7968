package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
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
	err          error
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

// groups describes consumer groups. The result has an entry for each name, with err set on failure.
func (c *connection) groups(ctx context.Context, names ...string) map[string]group {
	groups := make(map[string]group, len(names))
	// Retry, because the cluster's first group request creates the offsets topic.
	classic, err := withRetry(ctx, func(ctx context.Context) (kadm.DescribedGroups, error) { return c.admin.DescribeGroups(ctx, names...) })
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var others []string
	for _, name := range names {
		g, ok := classic[name]
		switch {
		case !ok:
			groups[name] = group{err: cmp.Or(simplifyError(err), errMissingResult)}
		case g.Err == nil && g.State != "Dead":
			groups[name] = classicGroup(g)
		case g.Err == nil || errors.Is(g.Err, kerr.GroupIDNotFound):
			groups[name] = group{err: errNoGroup}
			others = append(others, name)
		default:
			groups[name] = group{err: simplifyError(g.Err)}
		}
	}
	if len(others) > 0 {
		// Ignore the error: a broker without KIP-848 support has no such groups.
		newer, _ := c.admin.DescribeConsumerGroups(ctx, others...)
		for name, g := range newer {
			if g.Err == nil {
				groups[name] = consumerProtocolGroup(g)
			}
		}
	}
	return groups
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
	return group{g.State, g.ProtocolType, g.Protocol, g.Coordinator.NodeID, members, nil}
}

func consumerProtocolGroup(g kadm.DescribedConsumerGroup) group {
	members := make([]member, len(g.Members))
	for i, m := range g.Members {
		members[i] = member{m.MemberID, m.InstanceID, m.ClientID, m.ClientHost, m.Assignment}
	}
	return group{g.State, "consumer", g.AssignorName, g.Coordinator.NodeID, members, nil}
}

// ListGroupsOptions configures ListGroups.
type ListGroupsOptions struct {
	Brokers []string
	States  []string // values from GroupStates; empty: all
	JSON    bool
}

// listedGroup is the output for one consumer group.
type listedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Members      *int   `json:"member_count"` // null if unknown
}

// ListGroups prints the consumer groups sorted by name. If a coordinator is unreachable, it prints
// the other groups and then returns an error.
func ListGroups(ctx context.Context, env Env, o ListGroupsOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	listed, err := c.listGroups(ctx, o.States)
	if len(listed) == 0 {
		return err
	}
	described := c.groups(ctx, listed.Groups()...)
	list := make([]listedGroup, 0, len(listed))
	for _, g := range listed.Sorted() {
		l := listedGroup{Group: g.Group, State: g.State, ProtocolType: g.ProtocolType}
		if d := described[g.Group]; d.err == nil {
			n := len(d.members)
			l.Members = &n
		}
		list = append(list, l)
	}
	return errors.Join(printGroups(env, list, o.JSON), err)
}

// listGroups lists the groups of all brokers. On error it still returns those of the brokers that
// responded.
func (c *connection) listGroups(ctx context.Context, states []string) (kadm.ListedGroups, error) {
	listed, err := withRetry(ctx, func(ctx context.Context) (kadm.ListedGroups, error) {
		listed, err := c.admin.ListGroups(ctx, states...)
		return listed, c.filterShardErrors(ctx, err)
	})
	if errors.Is(err, context.Canceled) {
		return nil, ErrInterrupted
	}
	if err != nil {
		err = fmt.Errorf("list groups: %w", simplifyError(err))
	}
	return listed, err
}

// offsetsTopic stores the consumer groups. A partition's leader coordinates the groups in it.
const offsetsTopic = "__consumer_offsets"

// filterShardErrors drops a ListGroups error if the failed brokers coordinate no groups, as after a
// failover.
func (c *connection) filterShardErrors(ctx context.Context, err error) error {
	shardErrs, ok := errors.AsType[*kadm.ShardErrors](err)
	if !ok {
		return err
	}
	topic, unknown := c.lookupTopic(ctx, offsetsTopic)
	for _, e := range shardErrs.Errs {
		if unknown != nil || slices.ContainsFunc(topic.Partitions.Sorted(), func(p kadm.PartitionDetail) bool { return p.Leader < 0 || p.Leader == e.Broker.NodeID }) {
			return e.Err
		}
	}
	return nil
}

// simplifyError returns the first error of a sharded request, with a short text for a missing
// coordinator, a timeout or a network error.
func simplifyError(err error) error {
	if shardErrs, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shardErrs.Errs) > 0 {
		err = shardErrs.Errs[0].Err
	}
	if errors.Is(err, kerr.CoordinatorNotAvailable) {
		return errNoCoordinator
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("request timed out")
	}
	if _, unavailable := errors.AsType[*net.OpError](err); unavailable {
		return errors.New("broker unreachable: " + networkCause(err))
	}
	return err
}

// printable quotes a client-chosen name if it is unsafe to print to a terminal.
func printable(name string) string {
	if strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(name)
	}
	return name
}

func printGroups(env Env, list []listedGroup, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
	}
	var rows []string
	for _, g := range list {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s", printable(g.Group), g.State, cmp.Or(printable(g.ProtocolType), "-"), numberOr(g.Members, "?")))
	}
	return printTable(env.Out, "GROUP\tSTATE\tPROTOCOL\tMEMBERS", rows)
}

// printTable prints a header and rows of tab-separated cells as aligned columns.
func printTable(w io.Writer, head string, rows []string) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, head)
	for _, row := range rows {
		_, _ = fmt.Fprintln(table, row)
	}
	return table.Flush()
}

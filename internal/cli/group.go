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

// GroupStates are the states that a group can be in. The last two are those of groups whose members use Kafka's newer protocol.
var GroupStates = []string{"Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Dead", "Assigning", "Reconciling"}

// ParseGroupStates reads names of states, in any case. An error is a mistake in asking.
func ParseGroupStates(names []string) ([]string, error) {
	states := make([]string, len(names))
	for i, name := range names {
		at := slices.IndexFunc(GroupStates, func(state string) bool { return strings.EqualFold(state, name) })
		if at < 0 {
			return nil, fmt.Errorf("%q is not a state: there are %s", name, strings.Join(GroupStates, ", "))
		}
		states[i] = GroupStates[at]
	}
	return states, nil
}

// group is what its coordinator says of a group, whichever of Kafka's two protocols the members use.
type group struct {
	state        string
	protocolType string // "consumer", "connect" and others; "" when nobody has ever been a member
	protocol     string // how the members share the partitions
	coordinator  int32
	members      []member
	err          error
}

// member is one of a group.
type member struct {
	ID       string         `json:"member_id"`
	Instance *string        `json:"instance_id"` // null: not a static member
	Client   string         `json:"client_id"`
	Host     string         `json:"host"`
	assigned kadm.TopicsSet // nil for what is no consumer
}

// errNoGroup says that a group does not exist.
var errNoGroup = errors.New("it does not exist; see `oncemq group list`")

var errNoCoordinator = errors.New("no coordinator: too few of the brokers that keep groups are up; see `oncemq topic describe " + offsetsTopic + "`")

// groups asks for groups. The answer has each of them; one that could not be asked for has an error.
func (c *connection) groups(ctx context.Context, names ...string) map[string]group {
	groups := make(map[string]group, len(names))
	// The first question of all makes a broker begin to have coordinators.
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
		// A broker that does not know the newer protocol has no such groups either.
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

// ListGroupsOptions says which groups to list.
type ListGroupsOptions struct {
	Brokers []string
	States  []string // of GroupStates; none: all
	JSON    bool
}

// listedGroup is a group as JSON.
type listedGroup struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Members      *int   `json:"member_count"` // null: not known at the moment
}

// ListGroups prints the groups in the order of their names. Those of a broker that cannot be asked are missing, which is an
// error at the end.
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

// listGroups asks all brokers for their groups. With an error it returns those of the others.
func (c *connection) listGroups(ctx context.Context, states []string) (kadm.ListedGroups, error) {
	listed, err := withRetry(ctx, func(ctx context.Context) (kadm.ListedGroups, error) {
		listed, err := c.admin.ListGroups(ctx, states...)
		return listed, c.filterShardErrors(ctx, err)
	})
	if errors.Is(err, context.Canceled) {
		return nil, ErrInterrupted
	}
	if err != nil {
		err = fmt.Errorf("ask for the groups: %w", simplifyError(err))
	}
	return listed, err
}

// offsetsTopic is where brokers keep groups. The leader of a partition coordinates those that are in it.
const offsetsTopic = "__consumer_offsets"

// missing returns an error of ListGroups unless it comes from brokers that have no groups: others have them when one is away.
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

// reason is the first error of a question that went to several brokers, in few words when none came to be asked.
func simplifyError(err error) error {
	if shardErrs, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shardErrs.Errs) > 0 {
		err = shardErrs.Errs[0].Err
	}
	if errors.Is(err, kerr.CoordinatorNotAvailable) {
		return errNoCoordinator
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("no answer in time")
	}
	if _, unavailable := errors.AsType[*net.OpError](err); unavailable {
		return errors.New("a broker cannot be reached: " + networkCause(err))
	}
	return err
}

// plain is a name that somebody else has chosen, fit for a line of a terminal.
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

// printTable prints rows below a head. Tabs separate their cells.
func printTable(w io.Writer, head string, rows []string) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, head)
	for _, row := range rows {
		_, _ = fmt.Fprintln(table, row)
	}
	return table.Flush()
}

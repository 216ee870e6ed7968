package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// DescribeGroupsOptions says which groups to describe.
type DescribeGroupsOptions struct {
	Brokers []string
	Names   []string // none: all
	JSON    bool
}

// describedGroup is a group as JSON. Null is what is not known at the moment.
type describedGroup struct {
	Group        string          `json:"group"`
	State        string          `json:"state"`
	ProtocolType string          `json:"protocol_type"`
	Protocol     string          `json:"protocol"`
	Coordinator  int32           `json:"coordinator"`
	Lag          *int64          `json:"lag"` // of all partitions that have a committed offset
	Members      []member        `json:"members"`
	Partitions   []consumedRange `json:"partitions"`
}

// consumedRange is how far a group is in a partition.
type consumedRange struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Committed *int64  `json:"committed_offset"` // null: none
	End       *int64  `json:"end_offset"`
	Lag       *int64  `json:"lag"`
	Member    *string `json:"member_id"` // null: nobody reads it
	reader    *member
}

// DescribeGroups prints groups with their members, and how far they are in each partition. One that cannot be described
// hinders no other, and is an error at the end.
func DescribeGroups(ctx context.Context, env Env, o DescribeGroupsOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	var failures []error
	if len(o.Names) == 0 {
		listed, err := c.listGroups(ctx, nil)
		failures = append(failures, err)
		if o.Names = listed.Groups(); len(o.Names) == 0 {
			return err
		}
	}
	groups := c.groups(ctx, o.Names...)
	committed := c.admin.FetchManyOffsets(ctx, o.Names...)
	ends := c.endOffsets(ctx, committed, groups)
	var list []describedGroup
	for _, name := range o.Names {
		if err := cmp.Or(groups[name].err, committed[name].Err); err != nil {
			failures = append(failures, fmt.Errorf("describe group %s: %w", name, simplifyError(err)))
			continue
		}
		list = append(list, describeGroup(name, groups[name], committed[name].Fetched, ends))
	}
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	return errors.Join(printDescribedGroups(env, list, o.JSON), errors.Join(failures...))
}

// ends asks for the ends of all partitions that groups have to do with. One that is not told soon stays unknown.
func (c *connection) endOffsets(ctx context.Context, committed kadm.FetchOffsetsResponses, groups map[string]group) kadm.ListedOffsets {
	topics := committed.CommittedPartitions()
	for _, g := range groups {
		for _, m := range g.members {
			topics.Merge(m.assigned)
		}
	}
	if len(topics) == 0 {
		return nil // to name none would ask for all
	}
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	ends, _ := c.admin.ListEndOffsets(ctx, topics.Topics()...)
	return ends
}

// describeGroup puts together what is known of a group: its partitions are those with a committed offset, or with a member.
func describeGroup(name string, g group, committed kadm.OffsetResponses, ends kadm.ListedOffsets) describedGroup {
	d := describedGroup{Group: name, State: g.state, ProtocolType: g.protocolType, Protocol: g.protocol, Coordinator: g.coordinator,
		Lag: new(int64), Members: g.members, Partitions: []consumedRange{}}
	type place struct {
		topic     string
		partition int32
	}
	set, readers := committed.Partitions(), make(map[place]*member)
	for i := range g.members {
		g.members[i].assigned.Each(func(topic string, partition int32) {
			set.Add(topic, partition)
			readers[place{topic, partition}] = &g.members[i]
		})
	}
	for _, t := range set.Sorted() {
		for _, partition := range t.Partitions {
			r := consumedRange{Topic: t.Topic, Partition: partition, reader: readers[place{t.Topic, partition}]}
			if r.reader != nil {
				r.Member = &r.reader.ID
			}
			if end, ok := ends.Lookup(t.Topic, partition); ok && end.Err == nil {
				r.End = &end.Offset
			}
			if at, ok := committed.Lookup(t.Topic, partition); ok && at.Err == nil && at.At >= 0 {
				r.Committed = &at.At
				r.Lag, d.Lag = lag(r, d.Lag)
			}
			d.Partitions = append(d.Partitions, r)
		}
	}
	if !d.committed() {
		d.Lag = nil
	}
	return d
}

// committed tells whether the group has committed any offset.
func (g *describedGroup) committed() bool {
	return slices.ContainsFunc(g.Partitions, func(r consumedRange) bool { return r.Committed != nil })
}

// lag returns how many offsets a group has before it in a partition, and that added to a sum; nil is what is not known.
func lag(of consumedRange, sum *int64) (partition, total *int64) {
	if of.End == nil {
		return nil, nil
	}
	n := max(*of.End-*of.Committed, 0) // it may have been committed after the end was asked for
	if sum != nil {
		total = new(*sum + n)
	}
	return &n, total
}

func printDescribedGroups(env Env, list []describedGroup, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
	}
	var text bytes.Buffer
	for i, g := range list {
		if i > 0 {
			text.WriteByte('\n')
		}
		about := []string{g.State, FormatCount(int64(len(g.Members)), "member")}
		if g.ProtocolType != "" {
			about = append(about, "protocol "+printable(strings.TrimSuffix(g.ProtocolType+"/"+g.Protocol, "/")))
		}
		lagText := "nothing committed"
		if g.committed() {
			lagText = "lag " + numberOr(g.Lag, "?")
		}
		fmt.Fprintf(&text, "%s: %s, coordinator %d, %s\n", printable(g.Group), strings.Join(about, ", "), g.Coordinator, lagText)
		if rows := g.rows(); len(rows) > 0 {
			_ = printTable(&text, "TOPIC\tPARTITION\tCOMMITTED\tEND\tLAG\tCLIENT\tHOST\tMEMBER", rows)
		}
	}
	_, err := env.Out.Write(text.Bytes())
	return err
}

// rows are the partitions, and then the members without one.
func (g *describedGroup) rows() []string {
	var rows []string
	for _, p := range g.Partitions {
		lagText, reader := "-", "-\t-\t-"
		if p.Committed != nil {
			lagText = numberOr(p.Lag, "?")
		}
		if p.reader != nil {
			reader = p.reader.cells()
		}
		rows = append(rows, fmt.Sprintf("%s\t%d\t%s\t%s\t%s\t%s", p.Topic, p.Partition, numberOr(p.Committed, "-"), numberOr(p.End, "?"), lagText, reader))
	}
	for _, m := range g.Members {
		if len(m.assigned) == 0 {
			rows = append(rows, "-\t-\t-\t-\t-\t"+m.cells())
		}
	}
	return rows
}

func (m *member) cells() string {
	return printable(m.Client) + "\t" + printable(m.Host) + "\t" + printable(m.ID)
}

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

// DescribeGroupsOptions configures DescribeGroups.
type DescribeGroupsOptions struct {
	Brokers []string
	Names   []string // empty: all groups
	JSON    bool
}

// describedGroup is the output for one consumer group. Unknown values are null.
type describedGroup struct {
	Group        string          `json:"group"`
	State        string          `json:"state"`
	ProtocolType string          `json:"protocol_type"`
	Protocol     string          `json:"protocol"`
	Coordinator  int32           `json:"coordinator"`
	Lag          *int64          `json:"lag"` // sum over the partitions with a committed offset
	Members      []member        `json:"members"`
	Partitions   []consumedRange `json:"partitions"`
}

// consumedRange is a group's position in one partition.
type consumedRange struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Committed *int64  `json:"committed_offset"` // null if there is none
	End       *int64  `json:"end_offset"`
	Lag       *int64  `json:"lag"`
	Member    *string `json:"member_id"` // null if the partition is unassigned
	reader    *member
}

// DescribeGroups prints consumer groups with their members, offsets and lag. A failure does not
// stop the other groups and is returned at the end.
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

// endOffsets lists the end offsets of the topics that the groups have commits or assignments in.
// Offsets that do not arrive within optionalTimeout are omitted.
func (c *connection) endOffsets(ctx context.Context, committed kadm.FetchOffsetsResponses, groups map[string]group) kadm.ListedOffsets {
	topics := committed.CommittedPartitions()
	for _, g := range groups {
		for _, m := range g.members {
			topics.Merge(m.assigned)
		}
	}
	if len(topics) == 0 {
		return nil // an empty list would request all topics
	}
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	ends, _ := c.admin.ListEndOffsets(ctx, topics.Topics()...)
	return ends
}

// describeGroup builds the output for a group. It covers the partitions that have a committed
// offset or an assigned member.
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

// committed reports whether the group has committed any offset.
func (g *describedGroup) committed() bool {
	return slices.ContainsFunc(g.Partitions, func(r consumedRange) bool { return r.Committed != nil })
}

// lag returns the lag in one partition, and sum plus that lag. nil means unknown.
func lag(of consumedRange, sum *int64) (partition, total *int64) {
	if of.End == nil {
		return nil, nil
	}
	n := max(*of.End-*of.Committed, 0) // the commit may be newer than the end offset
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

// rows returns a table row for each partition, then one for each member without partitions.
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

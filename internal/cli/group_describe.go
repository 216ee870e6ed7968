package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// DescribeGroupsOptions configures DescribeGroups.
type DescribeGroupsOptions struct {
	Brokers Brokers
	Names   []string // empty: all groups
	JSON    bool
}

// describedGroup is the output for one consumer group. Unknown values are null.
type describedGroup struct {
	Group        string          `json:"group"`
	Type         string          `json:"type"`
	Epoch        *int32          `json:"group_epoch"` // null for a classic group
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
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DescribeGroupsOptions) run(ctx context.Context, env Env, c *connection) error {
	var missing adminclient.Failures
	set := groupSet{anyCoordinator: o.Names}
	if len(o.Names) == 0 {
		listed := c.listGroups(ctx, env, nil, &missing)
		o.Names, set = listed.Groups(), byCoordinator(listed)
	}
	groups := c.groups(ctx, set)
	for node, names := range set { // do not wait for a failed coordinator twice
		set[node] = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return groups[name].Err != nil })
	}
	if len(o.Names) > 1 {
		// OffsetFetch returns topic IDs. The client looks up those that it has not seen in one
		// request, with an entry for each group and topic, which can exceed the broker's limit.
		_, _ = c.AllTopics(ctx)
	}
	committed := c.committedOffsets(ctx, set)
	var list []describedGroup
	for _, name := range o.Names {
		if err := cmp.Or(groups[name].Err, committed[name].Err); err != nil {
			missing.Add(err, "describe group %s", escape.Name(name))
			continue
		}
		list = append(list, describeGroup(name, groups[name].Value, committed[name].Value))
	}
	ends := c.endOffsets(ctx, env, list, &missing)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	for i := range list {
		list[i].setLag(ends)
	}
	return errors.Join(printDescribedGroups(env, list, o.JSON), missing.Err())
}

// endOffsets returns the end offsets of the groups' partitions, and adds those that it could not
// get to missing. A member's assignment can name anything, so a partition that does not exist is
// omitted without a failure.
func (c *connection) endOffsets(ctx context.Context, env Env, groups []describedGroup, missing *adminclient.Failures) adminclient.Results[topicPartition, int64] {
	var set kadm.TopicsSet
	for _, g := range groups {
		for _, p := range g.Partitions {
			if metadata.CheckTopicName(p.Topic) == nil {
				set.Add(p.Topic, p.Partition)
			}
		}
	}
	wanted := set.Sorted()
	topics, l := c.LookupTopics(ctx, wanted.Topics()), c.Leaders(env.Now)
	var partitions []topicPartition
	for _, t := range wanted {
		topic := topics[t.Topic]
		if !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) {
			missing.Add(topic.Err, "get metadata of topic %s", t.Topic)
		}
		l.Topics[t.Topic] = topic.Value
		for _, partition := range t.Partitions {
			if _, exists := topic.Value.Partitions[partition]; exists {
				partitions = append(partitions, topicPartition{Topic: t.Topic, Partition: partition})
			}
		}
	}
	ends := l.Offsets(ctx, partitions, adminclient.LogEnd)
	for _, p := range partitions {
		missing.Add(ends[p].Err, "get the end offset of %v", p)
	}
	return ends
}

// describeGroup builds the output for a group, without end offsets and lag. It covers the
// partitions that have a committed offset or an assigned member.
func describeGroup(name string, g group, committed kadm.OffsetResponses) describedGroup {
	d := describedGroup{Group: name, State: g.state, ProtocolType: g.protocolType, Protocol: g.protocol, Coordinator: g.coordinator,
		Type: g.groupType(), Epoch: g.epoch, Members: g.members, Partitions: []consumedRange{}}
	set, readers := committed.Partitions(), make(map[topicPartition]*member)
	for i := range g.members {
		g.members[i].assigned.Each(func(topic string, partition int32) {
			set.Add(topic, partition)
			readers[topicPartition{Topic: topic, Partition: partition}] = &g.members[i]
		})
	}
	set.Sorted().Each(func(topic string, partition int32) {
		r := consumedRange{Topic: topic, Partition: partition, reader: readers[topicPartition{Topic: topic, Partition: partition}]}
		if r.reader != nil {
			r.Member = &r.reader.ID
		}
		if at, ok := committed.Lookup(topic, partition); ok && at.At >= 0 {
			r.Committed = new(at.At)
		}
		d.Partitions = append(d.Partitions, r)
	})
	return d
}

// setLag fills in the end offsets and the lag. The total stays unknown if any part of it is.
func (g *describedGroup) setLag(ends adminclient.Results[topicPartition, int64]) {
	total, known := int64(0), g.committed()
	for i := range g.Partitions {
		r := &g.Partitions[i]
		r.End = ends.Known(topicPartition{Topic: r.Topic, Partition: r.Partition})
		switch {
		case r.Committed == nil:
		case r.End == nil:
			known = false
		default:
			r.Lag = new(max(*r.End-*r.Committed, 0)) // the commit may be newer than the end offset
			total += *r.Lag
		}
	}
	if known {
		g.Lag = &total
	}
}

// committed reports whether the group has committed any offset.
func (g *describedGroup) committed() bool {
	return slices.ContainsFunc(g.Partitions, func(r consumedRange) bool { return r.Committed != nil })
}

func printDescribedGroups(env Env, list []describedGroup, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
	}
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	for i, g := range list {
		if i > 0 {
			_ = out.WriteByte('\n')
		}
		about := []string{g.State, FormatCount(int64(len(g.Members)), "member")}
		if g.ProtocolType != "" {
			about = append(about, "protocol "+escape.Name(strings.TrimSuffix(g.ProtocolType+"/"+g.Protocol, "/")))
		}
		if g.Epoch != nil {
			about = append(about, fmt.Sprintf("type %s, epoch %d", g.Type, *g.Epoch))
		}
		lagText := "nothing committed"
		if g.committed() {
			lagText = "lag " + numberOr(g.Lag, "?")
		}
		_ = escape.Linef(out, "%s: %s, coordinator %d, %s", escape.Name(g.Group), strings.Join(about, ", "), g.Coordinator, lagText)
		if len(g.Partitions)+len(g.Members) > 0 {
			_ = g.table().print(out)
		}
	}
	return out.Flush()
}

// table returns a row for each partition, then one for each member without partitions.
func (g *describedGroup) table() *table {
	t := newTable("TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST", "MEMBER")
	shown := make(map[*member]bool)
	for _, p := range g.Partitions {
		lagText, m := "-", cmp.Or(p.reader, &member{ID: "-", Client: "-", Host: "-"})
		if p.Committed != nil {
			lagText = numberOr(p.Lag, "?")
		}
		shown[p.reader] = true
		t.add(p.Topic, p.Partition, numberOr(p.Committed, "-"), numberOr(p.End, "?"), lagText, m.Client, m.Host, m.ID)
	}
	for i := range g.Members {
		if m := &g.Members[i]; !shown[m] {
			t.add("-", "-", "-", "-", "-", m.Client, m.Host, m.ID)
		}
	}
	return t
}

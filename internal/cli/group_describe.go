package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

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

// DescribeGroups prints consumer groups with their members, offsets and lag. A failure does not
// stop the other groups and is returned at the end.
func DescribeGroups(ctx context.Context, env Env, o DescribeGroupsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DescribeGroupsOptions) run(ctx context.Context, env Env, c *connection) error {
	var missing adminclient.Failures
	set := adminclient.GroupSet{adminclient.AnyCoordinator: o.Names}
	if len(o.Names) == 0 {
		listed := c.Leaders(env.Now).ListGroups(ctx, nil, &missing)
		set = adminclient.ByCoordinator(listed)
		for _, g := range listed {
			o.Names = append(o.Names, g.Group)
		}
	}
	if len(o.Names) > 1 {
		c.LearnTopicIDs(ctx)
	}
	groups := c.DescribeGroups(ctx, set)
	var list []adminclient.Group
	for _, name := range o.Names {
		if g := groups[name]; g.Err != nil {
			missing.Add(g.Err, "describe group %s", escape.Name(name))
		} else {
			list = append(list, g.Value)
		}
	}
	c.Leaders(env.Now).AddLag(ctx, list, metadata.CheckTopicName, &missing)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	return errors.Join(printDescribedGroups(env, list, o.JSON), missing.Err())
}

func printDescribedGroups(env Env, list []adminclient.Group, asJSON bool) error {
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
		if g.HasCommitted() {
			lagText = "lag " + numberOr(g.Lag, "?")
		}
		_ = escape.Linef(out, "%s: %s, coordinator %d, %s", escape.Name(g.Group), strings.Join(about, ", "), g.Coordinator, lagText)
		if len(g.Partitions)+len(g.Members) > 0 {
			_ = groupTable(&g).print(out)
		}
	}
	return out.Flush()
}

// groupTable returns a row for each partition, then one for each member without partitions.
func groupTable(g *adminclient.Group) *table {
	t := newTable("TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST", "MEMBER")
	shown := make(map[*adminclient.Member]bool)
	for _, p := range g.Partitions {
		lagText, m := "-", cmp.Or(p.Reader, &adminclient.Member{ID: "-", Client: "-", Host: "-"})
		if p.Committed != nil {
			lagText = numberOr(p.Lag, "?")
		}
		shown[p.Reader] = true
		t.add(p.Topic, p.Partition, numberOr(p.Committed, "-"), numberOr(p.End, "?"), lagText, m.Client, m.Host, m.ID)
	}
	for i := range g.Members {
		if m := &g.Members[i]; !shown[m] {
			t.add("-", "-", "-", "-", "-", m.Client, m.Host, m.ID)
		}
	}
	return t
}

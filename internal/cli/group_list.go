package cli

import (
	"cmp"
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// ListGroupsOptions configures ListGroups.
type ListGroupsOptions struct {
	Brokers Brokers
	States  []string // values from GroupStates; empty: all
	JSON    bool
}

// ListGroups prints the consumer groups sorted by name. If a coordinator fails, it prints what is
// known and then returns an error.
func ListGroups(ctx context.Context, env Env, o ListGroupsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o ListGroupsOptions) run(ctx context.Context, env Env, c *connection) error {
	var missing adminclient.Failures
	list := c.Leaders(env.Now).ListGroups(ctx, o.States, &missing)
	described := c.GroupMembers(ctx, adminclient.ByCoordinator(list))
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	for i, g := range list {
		switch d := described[g.Group]; {
		case d.Err == nil:
			list[i].Members = new(len(d.Value.Members))
		case !errors.Is(d.Err, adminclient.ErrNoGroup): // deleted since it was listed, or not a consumer group
			missing.Add(d.Err, "count the members of group %s", escape.Name(g.Group))
		}
	}
	return errors.Join(printGroups(env, list, o.JSON), missing.Err())
}

func printGroups(env Env, list []adminclient.ListedGroup, asJSON bool) error {
	if asJSON || len(list) == 0 {
		return PrintJSON(env.Out, list...)
	}
	t := newTable("GROUP", "STATE", "PROTOCOL", "MEMBERS", "TYPE")
	for _, g := range list {
		t.add(g.Group, g.State, cmp.Or(g.ProtocolType, "-"), numberOr(g.Members, "?"), g.Type)
	}
	return t.print(env.Out)
}

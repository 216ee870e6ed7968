package cli

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The ACL modes.
const (
	ACLsOff      = "off"
	ACLsAudit    = "audit"
	ACLsEnforced = "enforce"
)

// ACLModeOptions configures ACLMode.
type ACLModeOptions struct {
	Brokers Brokers
	Mode    string // empty to only show it
	Yes     bool   // skip the confirmation prompt
	JSON    bool
}

// ACLMode prints the cluster's ACL mode, after changing it if o.Mode is set.
func ACLMode(ctx context.Context, env Env, o ACLModeOptions) error {
	return administerCluster(ctx, env, o.Brokers, o.run)
}

func (o ACLModeOptions) run(ctx context.Context, env Env, a *clusterAdmin) error {
	state, err := adminclient.Call(ctx, a.nodes[0], adminapi.DescribeACLMode, struct{}{}, requestTimeout)
	if err != nil {
		return fmt.Errorf("get the ACL mode: %w", adminclient.Simplify(err))
	}
	before := state.Mode
	if o.Mode != "" {
		if err := o.confirm(ctx, env, state); err != nil {
			return err
		}
		// Setting the same mode matters too: until one is set, the cluster takes no ACLs.
		if state, err = adminclient.Call(ctx, a.nodes[0], adminapi.SetACLMode, adminapi.ACLModeArguments{Mode: o.Mode}, operationTimeout); err != nil {
			if adminclient.IsUnreachable(err) || adminclient.OutcomeUnknown(err) {
				err = fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq acl mode`", adminclient.Simplify(err))
			}
			return fmt.Errorf("set the ACL mode: %w", err)
		}
	}
	switch {
	case o.JSON:
		return PrintJSON(env.Out, struct {
			adminapi.ACLMode
			Changed bool `json:"changed"`
		}{state, state.Mode != before})
	case state.Mode != before:
		return escape.Linef(env.Out, "changed the ACL mode from %s to %s", before, state.Mode)
	}
	return escape.Linef(env.Out, "%s", state.Mode)
}

// confirm asks before a change that opens the cluster to everyone, or closes it to everyone.
func (o ACLModeOptions) confirm(ctx context.Context, env Env, state adminapi.ACLMode) error {
	question := "Set the ACL mode to " + o.Mode + "?"
	switch {
	case o.Yes || o.Mode == state.Mode:
	case state.Mode == ACLsEnforced:
		return env.confirmAlways(ctx, "every client that can connect may then read, write and delete everything", question)
	case o.Mode == ACLsEnforced && state.ACLs == 0:
		return env.confirmAlways(ctx, "there are no ACLs, so all clients but super users lose access", question)
	}
	return nil
}

// warnUnlessEnforced tells the user if ACLs have no effect. Other brokers have no mode.
func warnUnlessEnforced(ctx context.Context, env Env, c *connection) {
	state, err := adminclient.Call(ctx, c.Kafka.SeedBrokers()[0], adminapi.DescribeACLMode, struct{}{}, statusHedgeAfter)
	if err == nil && state.Mode != ACLsEnforced {
		env.reporter().printf("warning: the ACL mode is %s, so no request is denied until `oncemq acl mode enforce`", state.Mode)
	}
}

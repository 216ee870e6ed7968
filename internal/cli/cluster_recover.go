package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// RecoverOptions configures Recover.
type RecoverOptions struct {
	Brokers Brokers
	Lost    []int32
	Keep    []adminapi.KeptReplica
	Execute bool // otherwise only print the plan
	Yes     bool // skip the confirmation prompt
	JSON    bool
	// ResetCommand returns the shell command that moves a consumer group to CommitBeyond.NextOffset.
	ResetCommand func(adminapi.CommitBeyond) string
}

// recovered is the output of Recover.
type recovered struct {
	adminapi.Recovery
	Executed bool `json:"executed"`
}

// Recover prints the plan for the partitions that have lost their majority, and may execute it.
func Recover(ctx context.Context, env Env, o RecoverOptions) error {
	return administerCluster(ctx, env, o.Brokers, func(ctx context.Context, env Env, a *clusterAdmin) error {
		r, err := o.recover(ctx, env, a)
		switch {
		case errors.Is(err, errNoMajority):
			return errors.New("recover: the metadata group has no majority; start the nodes that are not lost, and if that is not enough, " +
				"first run this command with --data on a stopped survivor (see --help)")
		case err != nil:
			return fmt.Errorf("recover: %w", err)
		case o.JSON:
			err = PrintJSON(env.Out, r)
		default:
			_, err = io.WriteString(env.Out, o.describe(r)+r.nextSteps())
		}
		if err == nil && r.Executed && r.Blocked > 0 {
			err = fmt.Errorf("%s not recovered because of an offline replica", FormatCount(int64(r.Blocked), "partition"))
		}
		return err
	})
}

func (o RecoverOptions) recover(ctx context.Context, env Env, a *clusterAdmin) (r recovered, err error) {
	if _, err := a.currentStatus(ctx, adminapi.StatusArguments{}); err != nil {
		return r, err
	}
	arguments := adminapi.RecoverArguments{Lost: o.Lost, Keep: o.Keep}
	if r.Recovery, err = adminclient.Call(ctx, a.nodes[0], adminapi.PlanRecovery, arguments, operationTimeout); err != nil {
		return r, adminclient.Simplify(err)
	}
	if !o.Execute {
		return r, nil
	}
	plan := o.describe(r)
	if !o.Yes {
		if err := env.ConfirmLost(ctx, plan, r.Lost); err != nil {
			return r, err
		}
		arguments.PlanID = r.PlanID // empty from a node of 0.2.0, which would reject it
	}
	endWatch := env.Watch(waiting("recovering"))
	r.Recovery, err = change(ctx, a, adminapi.Recover, arguments)
	endWatch()
	if err != nil && o.Yes {
		_, _ = io.WriteString(env.Err, plan+"keep this plan: the next run does not list the partitions that were recovered already\n")
	}
	r.Executed = true
	return r, err
}

// ConfirmLost shows a recovery plan, and has the operator type that the lost nodes are off. It
// fails if there is no terminal to ask on.
func (e Env) ConfirmLost(ctx context.Context, plan string, lost []int32) error {
	if _, err := io.WriteString(e.Err, plan); err != nil {
		return err
	}
	if !e.InTerminal {
		return fmt.Errorf("%w; stdin is not a terminal, so pass --yes to confirm", errNotConfirmed)
	}
	phrase := "lose records"
	if len(lost) > 0 {
		phrase = "lose " + nameNodes(lost)
	}
	typed, err := e.ask(ctx, fmt.Sprintf("This cannot be undone. Make sure that no lost node runs on its old disk.\n"+
		"To continue, type %q without the quotes\n> ", phrase))
	if err == nil && typed != phrase {
		return errNotConfirmed
	}
	return err
}

// describe formats what a recovery loses.
func (o RecoverOptions) describe(r recovered) string {
	var b strings.Builder
	if r.Count == 0 {
		b.WriteString("every partition has a majority of its replicas: no partition is changed\n")
		return b.String() + o.describeGroups(r)
	}
	t := newTable("TOPIC", "PARTITION", "OUTCOME", "NODE", "NEXT OFFSET", "MAY LOSE")
	unconfirmed := false
	for _, p := range r.Partitions {
		next, loss := "-", "-"
		if p.LostFrom != nil && p.NextOffset != nil {
			next, loss = fmt.Sprint(*p.NextOffset), fmt.Sprintf("offset %d and later", *p.LostFrom)
			unconfirmed = unconfirmed || *p.LostFrom < *p.NextOffset
		}
		if p.Outcome == adminapi.RecoveryCorrupt {
			loss = "all that accept-loss does not keep"
		}
		if p.Outcome == adminapi.RecoveryEmpty {
			loss = "all records"
		}
		t.add(p.Topic, p.Partition, p.Outcome, p.Node, next, loss)
	}
	_ = t.print(&b) // a Builder does not fail
	if len(r.Partitions) < r.Count {
		_ = escape.Linef(&b, "listing only %s", formatPartitions(len(r.Partitions)))
	}
	_ = escape.Linef(&b, "%s without a majority: %d forced to one replica, %d restarted empty, %d blocked",
		formatPartitions(r.Count), r.Count-r.Empty-r.Blocked, r.Empty, r.Blocked)
	if unconfirmed {
		b.WriteString("all records below NEXT OFFSET are kept, but those under MAY LOSE are not known to be committed: " +
			"if the survivor was cut off, the lost nodes may have acknowledged others at those offsets\n")
	}
	if r.Blocked > 0 {
		b.WriteString("a blocked partition has an offline replica on the node shown, which may have records that the others lack\n")
	}
	for _, p := range r.Partitions {
		if p.Warning != "" {
			_ = escape.Linef(&b, "warning for %s/%d: %s", p.Topic, p.Partition, p.Warning)
		}
		if p.Remedy != "" {
			_ = escape.Linef(&b, "next step for %s/%d: %s", p.Topic, p.Partition, p.Remedy)
		}
	}
	return b.String() + o.describeGroups(r)
}

// describeGroups lists the consumer groups that must be reset.
func (o RecoverOptions) describeGroups(r recovered) string {
	var b strings.Builder
	if len(r.Groups) > 0 {
		b.WriteString("these consumer groups have committed beyond the surviving records, and would skip new ones; " +
			"stop their consumers, and after the recovery run:\n")
	}
	for _, g := range r.Groups {
		_ = escape.Linef(&b, "  %s  # committed %d", o.ResetCommand(g), g.Committed)
	}
	if !r.GroupsComplete {
		b.WriteString("not all committed offsets could be checked: after the recovery, look for a committed offset above the end in `oncemq group describe`\n")
	}
	return b.String()
}

func (r recovered) nextSteps() string {
	if !r.Executed {
		return "nothing was changed; --execute carries out this plan" + r.withLost(" and retires the data directories of %s") + "\n"
	}
	return "recovered" + r.withLost("; start %s on empty data directories, or use `oncemq node decommission`") +
		"\n`oncemq cluster status` shows the partitions that have not regained all of their replicas; " +
		"they reject acks=all while they have fewer than min.insync.replicas\n"
}

// withLost formats the names of the lost nodes, or returns "" if there are none.
func (r recovered) withLost(format string) string {
	if len(r.Lost) == 0 {
		return ""
	}
	return fmt.Sprintf(format, nameNodes(r.Lost))
}

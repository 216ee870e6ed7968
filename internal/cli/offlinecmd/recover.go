package offlinecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
)

const recoverHelp = `Bring back the partitions that have lost a majority of their replicas for good. Acknowledged records
that only the lost disks had are gone, and new records reuse their offsets. If a disk can be put back,
do that instead. A single dead disk of three needs no recovery: start its node on an empty one.

Without --execute the command only prints the plan. For each partition without a majority:

  forced   The surviving replica with the newest log goes on alone, and the others copy it.
  empty    No replica has survived. The partition restarts at offset 0.
  blocked  A surviving replica is offline and may have records that the others lack, so the
           partition is left as it is. Choose the replica that goes on with --keep.
  corrupt  The replica that --keep names is offline. It goes on alone after "oncemq accept-loss".

--keep also frees a partition that has a leader but cannot repair itself, such as one of two replicas
with a corrupt compacted file. It does not affect a partition with a majority of intact replicas.

MAY LOSE starts after the last record that the replica knows to be committed. The records from there
to NEXT OFFSET are kept, but the lost nodes may have acknowledged others at those offsets. If a
transaction is open there, MAY LOSE starts at its first record, because it may be aborted.

The plan also lists the consumer groups and share groups whose offsets are beyond the surviving
records, and the kept records whose idempotency keys another partition has too. Consumers get both
records of such a pair.

All nodes that are not lost must be up, and the lost ones off. Their data directories are retired
for good: start those nodes on empty directories afterward, or decommission them. Until then, a
recovered partition may have only one copy, and rejects acks=all if min.insync.replicas asks for
more. Restart the producers: a retry may be stored twice, or fail with OUT_OF_ORDER_SEQUENCE_NUMBER
(45). After a failure, run the command again.

Offset commits, transaction outcomes and conflicts do not wait for the lost nodes, so they may be
stored with one copy until those return.

If the metadata group has lost its majority too
  1. Stop the surviving nodes, and run the command with --data on each to see its metadata position.
     It is rejected if a lost node responds at its peer address.
  2. Add --execute on the one with the highest term, then index, and on no other. Metadata changes
     after that position are lost, such as new topics and settings.
  3. Start all surviving nodes, and run the command without --data. The recovered node waits for the
     others, and cancels its recovery if one has newer metadata or was recovered too.

--execute asks for a confirmation phrase. Without a terminal, --yes is required.

` + cmdutil.ClientHelp

// recoverOptions is the command line of `cluster recover`.
type recoverOptions struct {
	lost    []int32
	keep    []adminapi.KeptReplica
	execute bool // otherwise only print the plan
	yes     bool // skip the confirmation prompt
	json    bool
}

// RecoverCommand returns `oncemq cluster recover`.
func RecoverCommand() *cobra.Command {
	var o recoverOptions
	var lost, keep []string
	var dir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Give up lost disks and bring back partitions without a majority",
		Long:  recoverHelp,
		Example: `  oncemq cluster recover --lost 2,3
  oncemq cluster recover --lost 2,3 --execute
  # before that, if nodes 2 and 3 were a majority of the metadata voters
  oncemq cluster recover --lost 2,3 --data /var/lib/oncemq --execute
  # if a partition is blocked, go on with its replica on node 1
  oncemq cluster recover --keep payments/0=1 --execute`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().StringSliceVar(&lost, "lost", nil, "`NODES` whose disks are lost, separated by commas; leave out to finish an earlier recovery")
	_ = cmd.RegisterFlagCompletionFunc("lost", cmdutil.CompleteNodes)
	cmd.Flags().StringSliceVar(&keep, "keep", nil, "go on with the replica `TOPIC/PARTITION=NODE`, and replace the others; repeatable")
	cmd.Flags().StringVar(&dir, "data", "", "recover the metadata in `DIR`, the data directory of a stopped survivor")
	_ = cmd.MarkFlagDirname("data")
	cmd.MarkFlagsMutuallyExclusive("keep", "data")
	cmd.Flags().BoolVar(&o.execute, "execute", false, "carry out the plan")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.lost, err = cmdutil.ParseFlag("--lost", lost, cmdutil.ParseNodeIDs); err != nil {
			return err
		}
		if o.keep, err = cmdutil.ParseFlag("--keep", keep, parseKeptReplicas); err != nil {
			return err
		}
		if o.yes && !o.execute {
			return errors.New("--yes requires --execute")
		}
		if !cmd.Flags().Changed("data") {
			return client.RunAdmin(o.run)
		}
		if dir == "" || len(o.lost) == 0 {
			return errors.New("--data requires a directory and --lost")
		}
		if dir, err = cmdutil.ExpandHome(dir); err != nil {
			return err
		}
		return cmdutil.Failed(recoverMetadata(cmd.Context(), cmdutil.EnvOf(cmd), dir, o))
	}
	return cmd
}

// parseKeptReplicas parses a list of TOPIC/PARTITION=NODE.
func parseKeptReplicas(texts []string) (kept []adminapi.KeptReplica, _ error) {
	for _, text := range texts {
		name, id, _ := strings.Cut(text, "=")
		topic, partition, err := parsePartition(name)
		ids, idErr := cmdutil.ParseNodeIDs([]string{id})
		if err != nil || idErr != nil {
			return nil, fmt.Errorf("%q is not TOPIC/PARTITION=NODE", text)
		}
		kept = append(kept, adminapi.KeptReplica{Topic: topic, Partition: partition, Node: ids[0]})
	}
	return kept, nil
}

// recovered is the output of `cluster recover`.
type recovered struct {
	adminapi.Recovery
	Executed bool `json:"executed"` // false without --execute
}

// run prints the plan for the partitions that have lost their majority, and may execute it.
func (o recoverOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	r, err := o.recover(ctx, env, a)
	switch {
	case errors.Is(err, cmdutil.ErrNoMajority):
		return errors.New("recover: the metadata group has no majority; start the nodes that are not lost, and if that is not enough, " +
			"first run this command with --data on a stopped survivor (see --help)")
	case err != nil:
		return fmt.Errorf("recover: %w", err)
	case o.json:
		err = cmdutil.PrintJSON(env.Out, r)
	default:
		_, err = io.WriteString(env.Out, r.describe()+r.nextSteps())
	}
	if err == nil && r.Executed && r.Blocked > 0 {
		err = fmt.Errorf("%s not recovered because of an offline replica", humanize.Count(int64(r.Blocked), "partition"))
	}
	return err
}

func (o recoverOptions) recover(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) (r recovered, err error) {
	if _, err := a.CurrentStatus(ctx, adminapi.StatusArguments{}); err != nil {
		return r, err
	}
	arguments := adminapi.RecoverArguments{Lost: o.lost, Keep: o.keep}
	if r.Recovery, err = adminclient.Call(ctx, a.Node(), adminapi.PlanRecovery, arguments, cmdutil.OperationTimeout); err != nil {
		return r, adminclient.Simplify(err)
	}
	if !o.execute {
		return r, nil
	}
	plan := r.describe()
	if !o.yes {
		if err := confirmLost(ctx, env, plan, r.Lost); err != nil {
			return r, err
		}
		arguments.PlanID = r.PlanID
	}
	endWatch := env.Reporter().Watch(cmdutil.Waiting("recovering"))
	r.Recovery, err = cmdutil.Change(ctx, a, adminapi.Recover, arguments)
	endWatch()
	if err != nil && o.yes {
		_, _ = io.WriteString(env.Err, plan+"keep this plan: the next run does not list the partitions that were recovered already\n")
	}
	r.Executed = true
	return r, err
}

// confirmLost shows a recovery plan, and has the operator type that the lost nodes are off. It
// fails if there is no terminal to ask on.
func confirmLost(ctx context.Context, env cmdutil.Env, plan string, lost []int32) error {
	if _, err := io.WriteString(env.Err, plan); err != nil {
		return err
	}
	if !env.InTerminal {
		return fmt.Errorf("%w; stdin is not a terminal, so pass --yes to confirm", cmdutil.ErrNotConfirmed)
	}
	phrase := "lose records"
	if len(lost) > 0 {
		phrase = "lose " + humanize.Nodes(lost)
	}
	typed, err := env.Ask(ctx, fmt.Sprintf("This cannot be undone. Make sure that no lost node runs on its old disk.\n"+
		"To continue, type %q without the quotes\n> ", phrase))
	if err == nil && typed != phrase {
		return cmdutil.ErrNotConfirmed
	}
	return err
}

// describe formats what a recovery loses.
func (r recovered) describe() string {
	var b strings.Builder
	if r.Count == 0 {
		b.WriteString("every partition has a majority of its replicas: no partition is changed\n")
		return b.String() + r.describeGroups()
	}
	t := cmdutil.NewTable("TOPIC", "PARTITION", "OUTCOME", "NODE", "NEXT OFFSET", "MAY LOSE")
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
		t.Add(p.Topic, p.Partition, p.Outcome, p.Node, next, loss)
	}
	_ = t.Print(&b) // a Builder does not fail
	if len(r.Partitions) < r.Count {
		_ = escape.Linef(&b, "listing only %s", cmdutil.FormatPartitions(len(r.Partitions)))
	}
	_ = escape.Linef(&b, "%s without a majority: %d forced to one replica, %d restarted empty, %d blocked",
		cmdutil.FormatPartitions(r.Count), r.Count-r.Empty-r.Blocked, r.Empty, r.Blocked)
	if unconfirmed {
		b.WriteString("all records below NEXT OFFSET are kept, but those under MAY LOSE are not known to be committed: " +
			"if the survivor was cut off, the lost nodes may have acknowledged others at those offsets\n")
	}
	if r.TearsTransactions {
		b.WriteString("warning: " + tornTransactions)
	}
	listRecords(&b, r.OpenTransactions, "transactions are open at these records; "+
		"read_committed consumers may lose committed ones, or get aborted ones:")
	r.describeDuplicates(&b)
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
	return b.String() + r.describeGroups()
}

// describeDuplicates lists the idempotency keys that the recovery stores a second time.
func (r recovered) describeDuplicates(b *strings.Builder) {
	if len(r.Duplicates) > 0 {
		b.WriteString("these kept records have the same idempotency key as a record in another partition; " +
			"consumers get both, so have them skip one of each pair:\n")
	}
	for _, d := range r.Duplicates {
		_ = escape.Linef(b, "  %s/%d offset %d and %s/%d offset %d", d.Topic, d.Partition, d.Offset, d.Topic, d.OtherPartition, d.OtherOffset)
	}

	listRecords(b, r.KeysUnchecked, "the idempotency keys of these kept records could not all be compared with "+
		"those of the other partitions, so consumers may get some of them twice:")

	if r.MayForgetKeys {
		b.WriteString("warning: the survivors verify their idempotency keys only after this command; if one logs " +
			"\"dropped corrupt key run\", resends of the records that it names are stored again\n")
	}
}

// listRecords writes a heading and a line for each partition, unless there are none.
func listRecords(b *strings.Builder, records []adminapi.RecordsFrom, heading string) {
	if len(records) == 0 {
		return
	}

	b.WriteString(heading + "\n")
	for _, r := range records {
		_ = escape.Linef(b, "  %s/%d from offset %d", r.Topic, r.Partition, r.Offset)
	}
	if len(records) == adminapi.ListedMax {
		b.WriteString("  there may be more partitions\n")
	}
}

// describeGroups lists the consumer groups that must be reset.
func (r recovered) describeGroups() string {
	var b strings.Builder
	if len(r.Groups) > 0 {
		b.WriteString("these consumer groups have committed beyond the surviving records, and would skip new ones; " +
			"stop their consumers, and after the recovery run:\n")
	}
	for _, g := range r.Groups {
		_ = escape.Linef(&b, "  %s  # committed %d", resetCommand(g.Topic, g.Partition, g.Group, g.NextOffset), g.Committed)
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
	return fmt.Sprintf(format, humanize.Nodes(r.Lost))
}

// recoveredMetadata is the output of cluster recover --data.
type recoveredMetadata struct {
	Cluster  string  `json:"cluster"` // the cluster ID
	Node     int32   `json:"node"`
	Term     int64   `json:"term"`            // the term of the last metadata entry
	Index    int64   `json:"index"`           // the index of the last metadata entry
	Topics   int     `json:"topics"`          // the number of topics
	Voters   []int32 `json:"voters"`          // the metadata voters before the recovery
	Lost     []int32 `json:"lost"`            // the lost nodes
	Others   []int32 `json:"other_survivors"` // the other nodes that are not lost
	Executed bool    `json:"executed"`        // false without --execute
}

// errOnlyPlanned ends a recovery without --execute.
var errOnlyPlanned = errors.New("only planned")

func recoverMetadata(ctx context.Context, env cmdutil.Env, dir string, o recoverOptions) error {
	dirEnv, err := offlineEnv()
	if err != nil {
		return err
	}
	var r recoveredMetadata
	_, err = offline.RecoverMetadata(ctx, dirEnv, dir, o.lost, func(p offline.MetadataRecovery) error {
		r = recoveredMetadata{p.Cluster, p.Node, int64(p.Term), int64(p.Index), p.Topics, p.Voters, o.lost, append([]int32{}, p.Others...), o.execute}
		switch {
		case !o.execute:
			return errOnlyPlanned
		case o.yes:
			return nil
		}
		return confirmLost(ctx, env, r.plan(), o.lost)
	})
	switch {
	case err != nil && !errors.Is(err, errOnlyPlanned):
		return err
	case o.json:
		return cmdutil.PrintJSON(env.Out, r)
	case o.execute:
		outcome := "is now the only metadata voter"
		if len(r.Others) > 0 {
			outcome = "becomes the only metadata voter once all survivors run"
		}
		_, err = fmt.Fprintf(env.Out, "node %d %s, from term %d, index %d\n"+
			"start the surviving nodes, then run: oncemq cluster recover --lost %s\n", r.Node, outcome, r.Term, r.Index, humanize.IDs(r.Lost))
	default:
		_, err = io.WriteString(env.Out, r.plan()+"nothing was changed; --execute carries out this plan\n")
	}
	return err
}

func (r recoveredMetadata) plan() string {
	text := fmt.Sprintf("node %d of cluster %s has the metadata up to term %d, index %d, with %s\n"+
		"it becomes the only metadata voter (now: %s), and the data directories of the lost nodes (%s) are retired for good\n"+
		"metadata changes after that position are lost: new topics and partitions, deletions, settings, moves and joined nodes\n",
		r.Node, r.Cluster, r.Term, r.Index, humanize.Count(int64(r.Topics), "topic"), humanize.IDs(r.Voters), humanize.IDs(r.Lost))
	if len(r.Others) > 0 {
		text += fmt.Sprintf("compare the position on the other surviving nodes (%s), and execute this only where term, then index, is highest: "+
			"a node with newer metadata cancels the recovery\n", humanize.IDs(r.Others))
	}
	return text
}

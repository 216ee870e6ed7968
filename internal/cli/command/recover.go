package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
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
to NEXT OFFSET are kept, but the lost nodes may have acknowledged others at those offsets. The plan
also lists the consumer groups that have committed beyond the surviving records.

All nodes that are not lost must be up, and the lost ones off. Their data directories are retired
for good: start those nodes on empty directories afterward, or decommission them. Until then, a
recovered partition may have only one copy, and rejects acks=all if min.insync.replicas asks for
more. Restart the producers: a retry may be stored twice, or fail with OUT_OF_ORDER_SEQUENCE_NUMBER
(45). After a failure, run the command again.

If the metadata group has lost its majority too
  1. Stop the surviving nodes, and run the command with --data on each to see its metadata position.
     It is rejected if a lost node responds at its peer address.
  2. Add --execute on the one with the highest term, then index, and on no other. Metadata changes
     after that position are lost, such as new topics and settings.
  3. Start all surviving nodes, and run the command without --data. The recovered node waits for the
     others, and cancels its recovery if one has newer metadata or was recovered too.

--execute asks for a confirmation phrase. Without a terminal, --yes is required.

` + clientHelp

func clusterRecoverCommand() *cobra.Command {
	o := cli.RecoverOptions{ResetCommand: func(c adminapi.CommitBeyond) string {
		return acceptedLoss{Topic: c.Topic, Partition: c.Partition}.resetCommand(c.Group, c.NextOffset)
	}}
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
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().StringSliceVar(&lost, "lost", nil, "`NODES` whose disks are lost, separated by commas; leave out to finish an earlier recovery")
	_ = cmd.RegisterFlagCompletionFunc("lost", completeNodes)
	cmd.Flags().StringSliceVar(&keep, "keep", nil, "go on with the replica `TOPIC/PARTITION=NODE`, and replace the others; repeatable")
	cmd.Flags().StringVar(&dir, "data", "", "recover the metadata in `DIR`, the data directory of a stopped survivor")
	_ = cmd.MarkFlagDirname("data")
	cmd.MarkFlagsMutuallyExclusive("keep", "data")
	cmd.Flags().BoolVar(&o.Execute, "execute", false, "carry out the plan")
	yesFlag(cmd, &o.Yes)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.Lost, err = parseFlag("--lost", lost, parseNodeIDs); err != nil {
			return err
		}
		if o.Keep, err = parseFlag("--keep", keep, parseKeptReplicas); err != nil {
			return err
		}
		if o.Yes && !o.Execute {
			return errors.New("--yes requires --execute")
		}
		if !cmd.Flags().Changed("data") {
			if o.Brokers, err = brokers(); err != nil {
				return err
			}
			return failed(cli.Recover(cmd.Context(), environment(), o))
		}
		if dir == "" || len(o.Lost) == 0 {
			return errors.New("--data requires a directory and --lost")
		}
		if dir, err = expandHome(dir); err != nil {
			return err
		}
		return failed(recoverMetadata(cmd.Context(), environment(), dir, o))
	}
	return cmd
}

// parseKeptReplicas parses a list of TOPIC/PARTITION=NODE.
func parseKeptReplicas(texts []string) (kept []adminapi.KeptReplica, _ error) {
	for _, text := range texts {
		name, id, _ := strings.Cut(text, "=")
		topic, partition, err := parsePartition(name)
		ids, idErr := parseNodeIDs([]string{id})
		if err != nil || idErr != nil {
			return nil, fmt.Errorf("%q is not TOPIC/PARTITION=NODE", text)
		}
		kept = append(kept, adminapi.KeptReplica{Topic: topic, Partition: partition, Node: ids[0]})
	}
	return kept, nil
}

// recoveredMetadata is the output of cluster recover --data.
type recoveredMetadata struct {
	Cluster  string  `json:"cluster"`
	Node     int32   `json:"node"`
	Term     int64   `json:"term"`
	Index    int64   `json:"index"`
	Topics   int     `json:"topics"`
	Voters   []int32 `json:"voters"`
	Lost     []int32 `json:"lost"`
	Others   []int32 `json:"other_survivors"`
	Executed bool    `json:"executed"`
}

// errOnlyPlanned ends a recovery without --execute.
var errOnlyPlanned = errors.New("only planned")

func recoverMetadata(ctx context.Context, env cli.Env, dir string, o cli.RecoverOptions) error {
	dirEnv, err := offlineEnv()
	if err != nil {
		return err
	}
	var r recoveredMetadata
	_, err = offline.RecoverMetadata(ctx, dirEnv, dir, o.Lost, func(p offline.MetadataRecovery) error {
		r = recoveredMetadata{p.Cluster, p.Node, int64(p.Term), int64(p.Index), p.Topics, p.Voters, o.Lost, append([]int32{}, p.Others...), o.Execute}
		switch {
		case !o.Execute:
			return errOnlyPlanned
		case o.Yes:
			return nil
		}
		return env.ConfirmLost(ctx, r.plan(), o.Lost)
	})
	switch {
	case err != nil && !errors.Is(err, errOnlyPlanned):
		return err
	case o.JSON:
		return cli.PrintJSON(env.Out, r)
	case o.Execute:
		outcome := "is now the only metadata voter"
		if len(r.Others) > 0 {
			outcome = "becomes the only metadata voter once all survivors run"
		}
		_, err = fmt.Fprintf(env.Out, "node %d %s, from term %d, index %d\n"+
			"start the surviving nodes, then run: oncemq cluster recover --lost %s\n", r.Node, outcome, r.Term, r.Index, joinNodes(r.Lost))
	default:
		_, err = io.WriteString(env.Out, r.plan()+"nothing was changed; --execute carries out this plan\n")
	}
	return err
}

func (r recoveredMetadata) plan() string {
	text := fmt.Sprintf("node %d of cluster %s has the metadata up to term %d, index %d, with %s\n"+
		"it becomes the only metadata voter (now: %s), and the data directories of the lost nodes (%s) are retired for good\n"+
		"metadata changes after that position are lost: new topics and partitions, deletions, settings, moves and joined nodes\n",
		r.Node, r.Cluster, r.Term, r.Index, cli.FormatCount(int64(r.Topics), "topic"), joinNodes(r.Voters), joinNodes(r.Lost))
	if len(r.Others) > 0 {
		text += fmt.Sprintf("compare the position on the other surviving nodes (%s), and execute this only where term, then index, is highest: "+
			"a node with newer metadata cancels the recovery\n", joinNodes(r.Others))
	}
	return text
}

// joinNodes formats node IDs as --lost takes them.
func joinNodes(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}

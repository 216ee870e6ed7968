package command

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/offline"
)

const forkHelp = `Turn a copy of a data directory into a node of a new cluster, for a restore drill or a test. The new
cluster has its own ID, so its nodes and those of the original reject each other.

Copy the directories while all nodes are stopped. Before any copy starts, run the command on each with
the same --name, which the new cluster ID is derived from. Choose a name that no other fork of that
cluster has. Then start the copies at new addresses, with --join listing those addresses.

Both clusters issue the same producer IDs, so restart a producer that you move to the other one.

` + confirmHelp

// forkedDirectory is the output of cluster fork.
type forkedDirectory struct {
	Node     int32  `json:"node"`
	Cluster  string `json:"cluster"`
	Previous string `json:"previous_cluster"`
}

func clusterForkCommand() *cobra.Command {
	var dir, name string
	var yes, asJSON bool
	cmd := &cobra.Command{
		Use:     "fork",
		Short:   "Make a copy of a data directory part of a new cluster",
		Long:    forkHelp,
		Example: `  oncemq cluster fork --data /mnt/copy1 --name drill-march`,
		Args:    noArguments,
	}
	cmd.Flags().StringVar(&dir, "data", "", "`DIR`, a copy of a data directory")
	_ = cmd.MarkFlagDirname("data")
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the new cluster, the same for all of its directories")
	yesFlag(cmd, &yes)
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if dir == "" || name == "" {
			return errors.New("--data and --name are required")
		}
		if dir, err = expandHome(dir); err != nil {
			return err
		}
		dirEnv, err := offlineEnv()
		if err != nil {
			return failed(err)
		}
		env := environment()
		plan, err := offline.Fork(dirEnv, dir, name, func(p offline.ForkPlan) error {
			if yes || p.From == p.To {
				return nil
			}
			return env.ConfirmFork(cmd.Context(), dir, p.Node, p.From)
		})
		switch {
		case err != nil:
		case asJSON:
			err = cli.PrintJSON(env.Out, forkedDirectory{plan.Node, plan.To, plan.From})
		default:
			_, err = fmt.Fprintf(env.Out, "%s is now node %d of cluster %s\n", dir, plan.Node, plan.To)
		}
		return failed(err)
	}
	return cmd
}

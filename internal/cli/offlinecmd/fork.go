package offlinecmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/offline"
)

const forkHelp = `Turn a copy of a data directory into a node of a new cluster, for a restore drill or a test. The new
cluster has its own ID, so its nodes and those of the original reject each other.

Copy the directories while all nodes are stopped. Before any copy starts, run the command on each with
the same --name, which the new cluster ID is derived from. Choose a name that no other fork of that
cluster has. Then start the copies at new addresses, with --join listing those addresses.

Both clusters issue the same producer IDs, so restart a producer that you move to the other one.

` + cmdutil.ConfirmHelp

// forkedDirectory is the output of cluster fork.
type forkedDirectory struct {
	Node     int32  `json:"node"`
	Cluster  string `json:"cluster"`          // the new cluster ID
	Previous string `json:"previous_cluster"` // the old cluster ID
}

// ForkCommand returns `oncemq cluster fork`.
func ForkCommand() *cobra.Command {
	var dir, name string
	var yes, asJSON bool
	cmd := &cobra.Command{
		Use:     "fork",
		Short:   "Make a copy of a data directory part of a new cluster",
		Long:    forkHelp,
		Example: `  oncemq cluster fork --data /mnt/copy1 --name drill-march`,
		Args:    cmdutil.NoArguments,
	}
	cmd.Flags().StringVar(&dir, "data", "", "`DIR`, a copy of a data directory")
	_ = cmd.MarkFlagDirname("data")
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the new cluster, the same for all of its directories")
	cmdutil.YesFlag(cmd, &yes)
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if dir == "" || name == "" {
			return errors.New("--data and --name are required")
		}
		if dir, err = cmdutil.ExpandHome(dir); err != nil {
			return err
		}
		dirEnv, err := offlineEnv()
		if err != nil {
			return cmdutil.Failed(err)
		}
		env := cmdutil.EnvOf(cmd)
		plan, err := offline.Fork(dirEnv, dir, name, func(p offline.ForkPlan) error {
			if yes || p.From == p.To {
				return nil
			}
			consequences := fmt.Sprintf("%s is a data directory of node %d of cluster %s, and can never rejoin that cluster afterward", dir, p.Node, p.From)
			return env.ConfirmAlways(cmd.Context(), consequences, "Is it a copy, and should it become part of a new cluster?")
		})
		switch {
		case err != nil:
		case asJSON:
			err = cmdutil.PrintJSON(env.Out, forkedDirectory{plan.Node, plan.To, plan.From})
		default:
			_, err = fmt.Fprintf(env.Out, "%s is now node %d of cluster %s\n", dir, plan.Node, plan.To)
		}
		return cmdutil.Failed(err)
	}
	return cmd
}

package command

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/tools/demo"
)

func demoCommand() *cobra.Command {
	var o cli.DemoOptions
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show on three brokers how duplicates are prevented",
		Long: `Show on three real brokers how a retry charges an invoice several times, and how
idempotence prevents it. Then show three duplicates that are not retries, and how
idempotency keys prevent them.

The topic payments has one partition, three replicas and min.insync.replicas=3.
A slow follower makes a producer's request time out twice. Each attempt is shown
with what the leader expected and did, as read from the brokers.

The brokers run in this process, on free loopback ports and in a temporary
directory. The exit code is 1 if they break a guarantee.`,
		Example: `  oncemq demo
  oncemq demo --kill-leader --duplicates
  oncemq demo --all --web
  oncemq demo --json | tail -1`,
		Args: noArguments,
	}
	scenes := sceneFlags(cmd)
	page := webFlags(cmd)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.Scenes, o.Color = scenes(), os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
		ctx, stop := surviveSignals(cmd.Context())
		defer stop()
		if page.enabled {
			return failed(page.serve(ctx, environment(), o))
		}
		return failed(cli.Demo(ctx, environment(), o))
	}
	return cmd
}

// sceneFlags adds the flags that add scenes. The returned function reads them after parsing.
func sceneFlags(cmd *cobra.Command) (read func() demo.Options) {
	flags := cmd.Flags()
	kill := flags.Bool("kill-leader", false, "add a scene: the leader is killed before the retry")
	overflow := flags.Bool("overflow-window", false, "add a scene: a sixth batch in flight defeats deduplication")
	duplicates := flags.Bool("duplicates", false, "add three scenes: each duplicate that only idempotency keys stop")
	all := flags.Bool("all", false, "add all scenes")
	return func() demo.Options {
		return demo.Options{KillLeader: *kill || *all, OverflowWindow: *overflow || *all, Duplicates: *duplicates || *all}
	}
}

// surviveSignals keeps a second Ctrl-C, a hang-up and a closed stdout from killing the process
// before it has removed its temporary directory. The returned context also ends at a hang-up.
func surviveSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	signal.Notify(make(chan os.Signal, 1), signals...) // never stopped, to keep the exit code
	return signal.NotifyContext(ctx, signals...)
}

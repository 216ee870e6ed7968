package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

const devHelp = `Run a temporary cluster in one process, to develop and test clients against. It listens on
127.0.0.1 and creates topics for clients that ask for it. Each node serves the web console and the
HTTP API. Ctrl-C stops the cluster and removes its data.

It is the cluster that the Go package oncemqtest gives a test: real brokers that skip fsync and
start consumer groups without a delay. To keep data, use ` + "`oncemq serve`" + `.

Inject faults by typing these commands, or by writing them to stdin:

` + devConsoleHelp

func devCommand() *cobra.Command {
	cfg := localcluster.Config{NoSync: true, HTTP: true}
	log := logOptions{format: "text"}
	var assignments []string
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a temporary cluster for development",
		Long:  devHelp,
		Example: `  oncemq dev
  oncemq dev --nodes 3 --set min.insync.replicas=3
  oncemq dev --port 0`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err := localcluster.CheckNodes(cfg.Nodes); err != nil {
				return fmt.Errorf("--nodes: %w", err)
			}
			if err := localcluster.CheckPort(cfg.Port, cfg.Nodes); err != nil {
				return fmt.Errorf("--port: %w", err)
			}
			if cmd.Flags().Changed("port") && !cmd.Flags().Changed("http-port") {
				cfg.HTTPPort = 0 // another broker probably has the default ports
			}
			if err := localcluster.CheckPort(cfg.HTTPPort, cfg.Nodes); err != nil {
				return fmt.Errorf("--http-port: %w", err)
			}
			if cfg.Settings, err = settings.ParseMap(assignments); err == nil {
				err = settings.Defaults().With(cfg.Settings).Check()
			}
			if err != nil {
				return fmt.Errorf("--%s: %w", config.SetFlag, err)
			}
			if err := log.validate(func(flag string) string { return "--" + flag }); err != nil {
				return err
			}
			cfg.Logger, cfg.Version = log.logger(cmd.ErrOrStderr()), buildVersion()
			return failed(dev(cmd, cfg))
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&cfg.Nodes, "nodes", 1, fmt.Sprintf("number of nodes, from 1 to %d", localcluster.NodesMax))
	flags.IntVar(&cfg.Port, "port", 9092, "`PORT` of node 1; the other nodes use the following ports. 0: free ports")
	flags.IntVar(&cfg.HTTPPort, "http-port", 9644, "like --port, for the `PORT` of the console; 0 if only --port is given")
	flags.StringArrayVar(&assignments, config.SetFlag, nil, "broker setting, `NAME=VALUE`, as for serve; may be repeated")
	flags.StringVar(&log.level, "log-level", "error", "minimum `LEVEL` of the brokers' log on stderr: debug, info, warn or error")
	completeSetting(cmd, config.SetFlag, settings.Brokers(), "=")
	completeWord(cmd, "log-level", logLevels...)
	return cmd
}

// dev runs a cluster until a signal arrives, a node fails or stdout is closed.
func dev(cmd *cobra.Command, cfg localcluster.Config) error {
	// A read from the terminal then fails in a background job, instead of suspending the brokers.
	signal.Ignore(syscall.SIGTTIN)
	ctx, stop := surviveSignals(cmd.Context())
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cfg.OnFailure = func(error) { cancel() } // Close returns the error
	cluster, err := localcluster.Start(ctx, cfg)
	switch {
	case errors.Is(err, localcluster.ErrHTTPPort):
		return fmt.Errorf("%w: choose another --http-port (0 picks free ones)", err)
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: stop the other process, or choose another --port (0 picks free ones)", err)
	case errors.Is(err, context.Canceled) && !errors.Is(err, localcluster.ErrNodeFailed):
		return nil
	case err != nil:
		return err
	}
	// The console may block on stdin or stdout, so the cleanup does not wait for it.
	outputFailed := make(chan error, 1)
	go func() {
		console := devConsole{cluster: cluster, out: cmd.OutOrStdout(), errOut: cmd.ErrOrStderr()}
		_, err := io.WriteString(console.out, devBanner(cluster.Addrs(), cluster.HTTPAddrs(), cluster.Dir()))
		if err == nil {
			err = console.run(ctx, cmd.InOrStdin())
		}
		if err != nil {
			outputFailed <- fmt.Errorf("write to stdout: %w", err)
		}
	}()
	select {
	case <-ctx.Done():
	case err = <-outputFailed:
		cancel()
	}
	return errors.Join(err, cluster.Close())
}

func devBanner(addresses, consoles []string, dir string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "OnceMQ is ready: bootstrap.servers=%s\n", strings.Join(addresses, ","))
	fmt.Fprintf(&b, "Console: http://%s/\n", strings.Join(consoles, "/ or http://"))
	fmt.Fprintf(&b, "Ctrl-C stops it and removes its data in %s\n\n", escape.Text(dir))
	bootstrap := ""
	if addresses[0] != cli.DefaultBroker {
		bootstrap = " -b " + addresses[0]
	}
	fmt.Fprintf(&b, `Try in another terminal:
  oncemq topic create payments%[1]s
  echo 40.00 | oncemq produce payments%[1]s
  oncemq consume payments%[1]s

Type here to inject a fault: drop, slow 1 500ms, stop 1, kill 1, restart 1, or help.
`, bootstrap)
	return b.String()
}

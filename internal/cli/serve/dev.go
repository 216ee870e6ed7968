package serve

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

const devHelp = `Run a temporary cluster in one process, to develop and test clients against. It listens on
127.0.0.1 and creates topics for clients that ask for it. Each node serves the web console and the
HTTP API. Ctrl-C stops the cluster and removes its data.

It is the cluster that the Go package oncemqtest gives a test: real brokers that skip fsync and
start consumer groups without a delay. To keep data, use ` + "`oncemq serve`" + `.

Inject faults by typing these commands, or by writing them to stdin:

` + devConsoleHelp

// DevCommand returns `oncemq dev`. version is that of the binary.
func DevCommand(version string) *cobra.Command {
	cfg := localcluster.Config{NoSync: true, HTTP: true}
	log := logOptions{format: "text"}
	var assignments []string
	var registry cmdutil.SchemaRegistry
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a temporary cluster for development",
		Long:  devHelp,
		Example: `  oncemq dev
  oncemq dev --nodes 3 --set min.insync.replicas=3
  oncemq dev --port 0`,
		Args: cmdutil.NoArguments,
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
			source := func(flag string) string { return "--" + flag }
			if err := log.validate(source); err != nil {
				return err
			}
			cfg.Logger, cfg.Version = log.logger(cmd.ErrOrStderr()), version
			cfg.Panics = cmdutil.NewGuard(cfg.Logger)
			if cfg.Schemas, err = registry.Open(processMemory(), cfg.Panics, source); err != nil {
				return err
			}
			defer cfg.Schemas.Close()
			return cmdutil.Failed(dev(cmd, cfg))
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&cfg.Nodes, "nodes", 1, fmt.Sprintf("number of nodes, from 1 to %d", localcluster.NodesMax))
	flags.IntVar(&cfg.Port, "port", 9092, "`PORT` of node 1; the other nodes use the following ports. 0: free ports")
	flags.IntVar(&cfg.HTTPPort, "http-port", 9644, "like --port, for the `PORT` of the console; 0 if only --port is given")
	flags.StringArrayVar(&assignments, config.SetFlag, nil, "broker setting, `NAME=VALUE`, as for serve; may be repeated")
	registry.AddFlags(flags, cmdutil.ToDecode)
	flags.StringVar(&log.level, "log-level", "error", "minimum `LEVEL` of the brokers' log on stderr: debug, info, warn or error")
	cmdutil.CompleteSetting(cmd, config.SetFlag, settings.Brokers(), "=")
	cmdutil.CompleteWord(cmd, "log-level", logLevels...)
	return cmd
}

// dev runs a cluster until a signal arrives, a node fails or stdout is closed.
func dev(cmd *cobra.Command, cfg localcluster.Config) error {
	// A read from the terminal then fails in a background job, instead of suspending the brokers.
	signal.Ignore(syscall.SIGTTIN)
	ctx, stop := cmdutil.SurviveSignals(cmd.Context())
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cfg.OnFailure = func(error) { cancel() } // Close returns the error
	if memory := memoryPlan(cfg.Logger); memory.Limit > 0 {
		defer manageHeap(memory)()
		cfg.Memory.Limit = memory.Limit / int64(cfg.Nodes)
	}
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
	if addresses[0] != cmdutil.DefaultBroker {
		bootstrap = " -b " + addresses[0]
	}
	fmt.Fprintf(&b, `Try in another terminal:
  oncemq topic create invoices --idempotency-keys%[1]s
  echo 40.00 | oncemq produce invoices -H idempotency-key=invoice-17%[1]s
  oncemq consume invoices%[1]s

Type here to inject a fault: drop, slow 1 500ms, stop 1, kill 1, restart 1, or help.
`, bootstrap)
	return b.String()
}

const devConsoleHelp = `  drop             store the next produced batch, and close the connection instead of responding
  slow NODE DELAY  delay each fsync of a node, for example by 500ms; 0 ends that
  stop NODE        shut a node down, after it has transferred its leaderships
  kill NODE        crash a node, as kill -9 does
  restart NODE     start a node again, with its address and data`

// devUsage has the syntax of each console command.
var devUsage = map[string]string{
	"drop": "drop", "slow": "slow NODE DELAY", "stop": "stop NODE", "kill": "kill NODE", "restart": "restart NODE", "help": "help",
}

const (
	// devLineBytesMax limits a line of the console.
	devLineBytesMax = 1024
	// devRestartTimeout limits the wait for a restarted node, which slow peers can delay.
	devRestartTimeout = 30 * time.Second
	// foregroundInterval is how often a background job checks whether it may read the terminal.
	foregroundInterval = 500 * time.Millisecond
)

var errLineTooLong = fmt.Errorf("line is longer than %d bytes", devLineBytesMax)

// devConsole applies the fault commands of `oncemq dev`, one line at a time.
type devConsole struct {
	cluster     *localcluster.Cluster
	out, errOut io.Writer
}

// run executes the lines of in until it ends or ctx does. It reports invalid commands on errOut,
// and returns only an error from out.
func (c devConsole) run(ctx context.Context, in io.Reader) error {
	lines := bufio.NewReaderSize(in, devLineBytesMax+1)
	for {
		line, err := readConsoleLine(ctx, lines)
		if err != nil && !errors.Is(err, errLineTooLong) {
			return nil // the cluster does not need stdin
		}
		reply := ""
		if err == nil {
			reply, err = c.execute(ctx, strings.Fields(line))
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			fmt.Fprintln(c.errOut, "oncemq: "+escape.Error(err))
		case reply != "":
			if _, err := fmt.Fprintln(c.out, reply); err != nil {
				return err
			}
		}
	}
}

// readConsoleLine returns the next line, or skips it and returns errLineTooLong. In a background
// job it waits until the job is in the foreground.
func readConsoleLine(ctx context.Context, lines *bufio.Reader) (string, error) {
	for tooLong := false; ; {
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			tooLong = true
		case errors.Is(err, syscall.EIO):
			if !delay.Sleep(ctx, foregroundInterval) {
				return "", ctx.Err()
			}
		case tooLong:
			return "", errLineTooLong
		case len(line) > 0:
			return string(line), nil
		default:
			return "", err
		}
	}
}

// execute runs one command and returns the line that confirms it.
func (c devConsole) execute(ctx context.Context, words []string) (reply string, err error) {
	if len(words) == 0 {
		return "", nil
	}
	usage, ok := devUsage[words[0]]
	switch {
	case !ok:
		return "", fmt.Errorf("unknown command %q%s (help lists them)", words[0], settings.Suggest(words[0], slices.Sorted(maps.Keys(devUsage))))
	case len(words) != len(strings.Fields(usage)):
		return "", errors.New("usage: " + usage)
	case words[0] == "help":
		return devConsoleHelp, nil
	case words[0] == "drop":
		c.cluster.DropNextProduceResponse()
		return "the next produce response will be dropped", nil
	}
	node, err := strconv.Atoi(words[1])
	if err != nil {
		return "", fmt.Errorf("invalid node ID %q: must be a number", words[1])
	}
	switch words[0] {
	case "stop":
		return fmt.Sprintf("node %d is stopped", node), c.cluster.Stop(node)
	case "kill":
		return fmt.Sprintf("node %d is killed", node), c.cluster.Kill(node)
	case "restart":
		return c.restart(ctx, node)
	default:
		return c.slow(node, words[2])
	}
}

func (c devConsole) restart(ctx context.Context, node int) (reply string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, devRestartTimeout, fmt.Errorf("still starting after %v", devRestartTimeout))
	defer cancel()
	if err := c.cluster.Restart(ctx, node); err != nil {
		return "", err
	}
	if !c.cluster.Serving(node) {
		return fmt.Sprintf("node %d is waiting for a majority: restart another node", node), nil
	}
	return fmt.Sprintf("node %d is ready", node), nil
}

func (c devConsole) slow(node int, text string) (reply string, err error) {
	delay, err := time.ParseDuration(text)
	if err != nil {
		return "", fmt.Errorf("invalid delay %q: must be a duration such as 500ms or 2s", text)
	}
	return fmt.Sprintf("node %d delays each fsync by %v", node, delay), c.cluster.Slow(node, delay)
}

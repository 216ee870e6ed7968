package toolscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/tools/demo"
	"github.com/oncemq/oncemq/internal/tools/demo/web"
)

// demoOptions is the command line of `demo`.
type demoOptions struct {
	scenes demo.Options
	json   bool
	// color allows ANSI colors if Env.Out is a terminal.
	color bool
	// observe, if set, gets each event before it is printed, on another goroutine. It must not block.
	observe func(demo.Event)
}

// DemoCommand returns `oncemq demo`.
func DemoCommand() *cobra.Command {
	var o demoOptions
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Show on three brokers how duplicates are prevented",
		Long: `Show on three real brokers how a retry charges an invoice several times, and how
idempotence prevents it. Then show three duplicates that are not retries, and how
idempotency keys prevent them. That scene uses "topic create --idempotency-keys",
and also shows a copy in an added partition, a conflict and a lookup.

The topic payments has one partition, three replicas and min.insync.replicas=3.
A slow follower makes a producer's request time out twice. Each attempt is shown
with what the leader expected and did, as read from the brokers.

The brokers run in this process, on free loopback ports and in a temporary
directory. The exit code is 1 if they break a guarantee.`,
		Example: `  oncemq demo
  oncemq demo --kill-leader --duplicates
  oncemq demo --all --web
  oncemq demo --json | tail -1`,
		Args: cmdutil.NoArguments,
	}
	scenes := sceneFlags(cmd)
	page := webFlags(cmd)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.scenes, o.color = scenes(), os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
		ctx, stop := cmdutil.SurviveSignals(cmd.Context())
		defer stop()
		if page.enabled {
			return cmdutil.Failed(page.serve(ctx, cmdutil.EnvOf(cmd), o))
		}
		return cmdutil.Failed(runDemo(ctx, cmdutil.EnvOf(cmd), o))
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

// demoBacklog exceeds the events of a run, so that a slow reader does not hold up the brokers.
const demoBacklog = 1024

// demoPauses is how long a terminal shows an event before the next, so that it can be followed.
var demoPauses = map[demo.Type]time.Duration{
	demo.TypeScene:   500 * time.Millisecond,
	demo.TypeNote:    200 * time.Millisecond,
	demo.TypeAttempt: 300 * time.Millisecond,
	demo.TypeResult:  300 * time.Millisecond,
}

// runDemo runs the demo and prints its events. It returns once the brokers are removed: with
// ErrInterrupted if ctx ends, and with nil if the reader of Env.Out has exited.
func runDemo(ctx context.Context, env cmdutil.Env, o demoOptions) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	events := make(chan demo.Event, demoBacklog)
	var runErr error // set before events is closed
	go func() {
		defer close(events)
		runErr = demo.Run(running, o.scenes, func(e demo.Event) {
			if o.observe != nil {
				o.observe(e)
			}
			events <- e
		})
	}()
	printErr := o.print(ctx, env, events)
	stop()
	for range events {
	}
	switch {
	case ctx.Err() != nil:
		return cmdutil.ErrInterrupted
	case errors.Is(printErr, syscall.EPIPE):
		return nil
	case printErr != nil:
		return fmt.Errorf("print the demo: %w", printErr)
	default:
		return runErr
	}
}

// print prints events until the channel is closed or ctx ends.
func (o demoOptions) print(ctx context.Context, env cmdutil.Env, events <-chan demo.Event) error {
	out := env.Out
	if env.OutPipe != nil {
		out = env.PipeWriter(ctx, out)
	}
	view := demoView{color: o.color && env.OutTerminal}
	for e := range events {
		var err error
		if o.json {
			err = cmdutil.PrintJSON(out, e)
		} else {
			_, err = io.WriteString(out, view.render(e))
		}
		if err != nil || ctx.Err() != nil {
			return err
		}
		if env.OutTerminal && !o.json {
			if !delay.Sleep(ctx, demoPauses[e.Type]) {
				return nil
			}
		}
	}
	return nil
}

// webOptions holds the flags of `demo --web`.
type webOptions struct {
	enabled bool
	listen  string
}

func webFlags(cmd *cobra.Command) *webOptions {
	var w webOptions
	cmd.Flags().BoolVar(&w.enabled, "web", false, "also show the run as a web page, until Ctrl-C")
	cmd.Flags().StringVar(&w.listen, "web-listen", "127.0.0.1:0", "`HOST:PORT` of the page; port 0 picks a free one")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("web-listen") && !w.enabled {
			return errors.New("--web-listen requires --web")
		}
		if err := broker.CheckAddresses(w.listen); err != nil {
			return fmt.Errorf("--web-listen: %w", err)
		}
		return nil
	}
	return &w
}

// serve runs the demo as runDemo does, and serves its page until ctx ends. It returns the run's
// error, so Ctrl-C after a successful run is a success.
func (w *webOptions) serve(ctx context.Context, env cmdutil.Env, o demoOptions) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", w.listen)
	if err != nil {
		return fmt.Errorf("--web-listen: %w", err)
	}
	feed := web.NewFeed(env.Now)
	server := web.Serve(l, feed, slog.New(slog.NewTextHandler(env.Err, nil)))
	defer server.Close()
	url := pageURL(l.Addr().(*net.TCPAddr))
	fmt.Fprintf(env.Err, "Open %s to watch the demo.\n", url)

	complete := false
	o.observe = func(e demo.Event) {
		feed.Add(e)
		complete = e.Type == demo.TypeSummary
	}
	err = runDemo(ctx, env, o)
	if errors.Is(err, cmdutil.ErrInterrupted) || err == nil && !complete { // or the reader of stdout has exited
		return err
	}
	feed.End(err)
	if err != nil {
		fmt.Fprintf(env.Err, "The run failed: %s\n", escape.Error(err))
	}
	fmt.Fprintf(env.Err, "The page stays at %s until you press Ctrl-C.\n", url)
	<-ctx.Done()
	return err
}

// pageURL returns a URL that a browser on this machine can open.
func pageURL(addr *net.TCPAddr) string {
	if addr.IP.IsUnspecified() {
		return fmt.Sprintf("http://localhost:%d/", addr.Port)
	}
	return fmt.Sprintf("http://%s/", addr)
}

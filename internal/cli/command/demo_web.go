package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/tools/demo"
	"github.com/oncemq/oncemq/internal/tools/demo/web"
)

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

// serve runs the demo as cli.Demo does, and serves its page until ctx ends. It returns the run's
// error, so Ctrl-C after a successful run is a success.
func (w *webOptions) serve(ctx context.Context, env cli.Env, o cli.DemoOptions) error {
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
	o.Observe = func(e demo.Event) {
		feed.Add(e)
		complete = e.Type == demo.TypeSummary
	}
	err = cli.Demo(ctx, env, o)
	if errors.Is(err, cli.ErrInterrupted) || err == nil && !complete { // or the reader of stdout has exited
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

// Package toolscmd implements `oncemq bench`, `verify` and `demo`: the flags, progress and reports
// of the packages under internal/tools.
package toolscmd

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// runWithCleanup runs a command so that neither a closed pipe nor a closed terminal ends the
// process before it has deleted its topic. The first signal ends ctx, and the second ends abort.
func runWithCleanup(cmd *cobra.Command, run func(ctx, abort context.Context) error) error {
	ctx := cmd.Context()
	abort, release := cmdutil.SecondSignal(ctx)
	defer release()
	signal.Ignore(syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) { // as it is under nohup
		var restore func()
		ctx, restore = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer restore()
	}
	return run(ctx, abort)
}

// checkConnection explains a wrong address at once, where a tool would retry until its timeout. It
// returns the security settings with which it has connected.
func checkConnection(ctx context.Context, brokers cmdutil.Brokers, n *cmdutil.Reporter) (*clientsecurity.Config, error) {
	c, err := cmdutil.ConnectToNodes(ctx, brokers, n)
	if err != nil {
		return nil, err
	}
	c.Close()
	return c.Brokers.Security, nil
}

// progressInterval returns the time between two lines of progress that do not go to a terminal.
func progressInterval(duration time.Duration) time.Duration {
	return min(max(duration/10, time.Second), 10*time.Second)
}

// explainLeftover adds to err how to remove the temporary topics that a command could not delete.
func explainLeftover(err error, brokers cmdutil.Brokers) error {
	if leftover, ok := errors.AsType[*workload.LeftoverError](err); ok {
		for _, topic := range leftover.Topics {
			err = errors.Join(err, fmt.Errorf("the topic may still exist: remove it with `oncemq topic delete %s %s`", topic, brokers.Flags))
		}
	}
	return err
}

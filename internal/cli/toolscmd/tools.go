// Package toolscmd implements `oncemq bench`, `verify` and `demo`: the flags, progress and reports
// of the packages under internal/tools.
package toolscmd

import (
	"context"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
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

// leftoverAdvice says how to remove a temporary topic that a command could not delete.
func leftoverAdvice(topic string, brokers cmdutil.Brokers) error {
	return fmt.Errorf("the topic may still exist: remove it with `oncemq topic delete %s %s`", topic, brokers.Flags)
}

// Package key implements `oncemq key`.
package key

import (
	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// Command returns `oncemq key`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Look up idempotency keys and resolve their conflicts",
		Long: `Inspect the idempotency keys of a topic. A topic with dedup.by stores only the first record with
each idempotency key, and remembers the key for dedup.window.ms.`,
	}
	return cmdutil.WithSubcommands(cmd, getCommand(), conflictsCommand(), resendCommand())
}

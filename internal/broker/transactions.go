package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

// initialTransactionsNote is a name among the cluster's stored settings that is no setting. It
// records that a node has started with transactions.enable=true, so that no restart undoes an
// operator's later change, even if that change deletes the setting.
const initialTransactionsNote = "initial:" + settings.TransactionsSetting

// applyTransactionsSetting applies the static transactions.enable, and warns if the cluster's value
// differs afterward. False is the default and is never stored, so if founders disagree, true wins in
// whichever order they start.
func applyTransactionsSetting(ctx context.Context, enable bool, n *node.Node, log *slog.Logger) error {
	if enable {
		if err := enableTransactionsOnce(ctx, n); err != nil {
			return err
		}
	}

	if actual := n.Topics().TransactionsEnabled(); actual != enable {
		command := "oncemq transaction disable"
		if enable {
			command = "oncemq transaction enable"
		}
		log.Warn("transactions.enable is ignored because the cluster has another value",
			"configured", enable, "cluster", actual, "hint", "to change the cluster's value, run `"+command+"`")
	}
	return nil
}

// enableTransactionsOnce sets transactions.enable=true unless the cluster has a value or the note.
// It depends only on the metadata, so the next start completes what a crash has interrupted. All
// nodes may call it at once: the first change wins, and the conditions of the others fail.
func enableTransactionsOnce(ctx context.Context, n *node.Node) error {
	const name = settings.TransactionsSetting
	for {
		stored := n.Topics().Settings(metadata.AllNodes)
		if stored[initialTransactionsNote] != "" {
			return nil
		}

		err := n.AlterNodes(ctx, metadata.AllNodes, metadata.Change{
			Set: metadata.Settings{initialTransactionsNote: "true", name: cmp.Or(stored[name], "true")},
			If:  metadata.Settings{initialTransactionsNote: "", name: stored[name]},
		})
		now := n.Topics().Settings(metadata.AllNodes)
		overtaken := now[initialTransactionsNote] != "" || now[name] != stored[name]
		if err != nil && !overtaken && (ctx.Err() != nil || !errors.Is(err, controller.ErrOutcomeUnknown)) {
			return fmt.Errorf("set %s: %w", name, err)
		}
	}
}

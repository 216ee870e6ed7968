package mirrorcmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/mirror"
)

// promotions has the selected topics that were mirrors, by name.
type promotions map[string]*adminclient.Promotion

// readPromotions only warns of an error, because no command's result depends on them.
func readPromotions(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, selection mirror.Selection) promotions {
	all, err := c.KnownPromotions(ctx)
	if err != nil {
		env.Reporter().Printf("warning: cannot %v", err)
	}

	maps.DeleteFunc(all, func(topic string, _ *adminclient.Promotion) bool { return !selection.Topic(topic) })
	return all
}

// print prints a table, unless there is no promotion.
func (all promotions) print(w io.Writer) error {
	if len(all) == 0 {
		return nil
	}

	rows := cmdutil.NewTable("PROMOTED TOPIC", "SOURCE", "LAST CHECKPOINT", "PROMOTED AT", "PROMOTION")
	for _, topic := range slices.Sorted(maps.Keys(all)) {
		p := all[topic]
		rows.Add(topic, p.SourceClusterID, p.FormatCheckpoint(), p.Time.Format(time.RFC3339), p.Kind())
	}
	return rows.Print(w)
}

// explainNoMirrors returns err, which says that no mirror is selected. If that may be because the
// selected topics are promoted, it first prints them on stderr, where they cannot be taken for a result.
func (all promotions) explainNoMirrors(env cmdutil.Env, err error) error {
	if len(all) == 0 {
		return err
	}

	_ = all.print(env.Err) // the error that follows matters more
	return fmt.Errorf("%w; already promoted: %s", err, humanize.Count(int64(len(all)), "topic"))
}

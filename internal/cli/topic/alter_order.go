package topic

import (
	"context"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// queuesNamedMax limits the ordered queues that a warning names.
const queuesNamedMax = 5

// confirmMovingKeys warns that new partitions break the order of the topic's ordered queues. It requires a
// confirmation only if it finds one, so that scripts need --yes only there.
func (o alterOptions) confirmMovingKeys(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	n := env.Reporter()
	var missing adminclient.Failures
	endStatus := n.Watch(cmdutil.Waiting("looking for ordered queues of topic " + o.topic))
	queues := c.Leaders(env.Now).OrderedQueuesOf(ctx, o.topic, &missing)
	endStatus()

	asks := !o.yes && !o.dryRun
	switch {
	case ctx.Err() != nil:
		return cmdutil.ErrInterrupted
	case len(queues) > 0:
		warning := fmt.Sprintf("warning: new partitions move keys, so a key's new records can overtake its unfinished ones in %s: %s; "+
			"first stop the producers, and wait until `oncemq group describe` shows a lag of 0",
			humanize.Count(int64(len(queues)), "ordered queue"), formatQueues(queues))
		if asks {
			return env.ConfirmAlways(ctx, warning, "Add partitions to "+o.topic+"?")
		}
		n.Printf("%s", warning)
	case missing.Summary() != nil:
		n.Printf("warning: new partitions break the order of an ordered queue, and checking for those failed: %v", missing.Summary())
		if asks {
			return pauseBefore(ctx, n, "adding the partitions")
		}
	case missing.Hidden:
		n.Printf("note: new partitions break the order of an ordered queue; none of the groups that you may describe is one on topic %s", o.topic)
	}
	return nil
}

func formatQueues(names []string) string {
	var shown []string
	for _, name := range names[:min(len(names), queuesNamedMax)] {
		shown = append(shown, escape.Name(name))
	}
	if len(names) > queuesNamedMax {
		shown = append(shown, "...")
	}
	return strings.Join(shown, ", ")
}

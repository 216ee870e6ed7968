package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// parseIdle parses the time of --idle. It needs a unit, because 30 could mean seconds or days.
func parseIdle(text string) (time.Duration, error) {
	millis, err := settings.ParseDuration(text, time.Millisecond)
	hasUnit := strings.TrimRight(text, "0123456789") == text
	if err != nil || !hasUnit || millis < 1000 || millis > int64(math.MaxInt64/2/time.Millisecond) {
		return 0, fmt.Errorf("invalid time %q: must be at least 1s and have a unit, such as 30d or 12h", text)
	}
	return time.Duration(millis) * time.Millisecond, nil
}

// formatIdle formats an idle time in its largest unit, rounded down, or returns "-".
func formatIdle(millis *int64) string {
	if millis == nil {
		return "-"
	}

	const day = 24 * time.Hour
	switch idle := time.Duration(*millis) * time.Millisecond; {
	case idle >= 2*day:
		return fmt.Sprintf("%dd", idle/day)
	case idle >= 2*time.Hour:
		return fmt.Sprintf("%dh", idle/time.Hour)
	case idle >= 2*time.Minute:
		return fmt.Sprintf("%dm", idle/time.Minute)
	default:
		return fmt.Sprintf("%ds", idle/time.Second)
	}
}

var errNoIdleTimes = errors.New("its coordinator does not report idle times, which needs OnceMQ at cluster version 6")

// selectIdle returns the consumer groups that have been idle for at least a time, and adds those
// whose idle time is unknown to missing.
func selectIdle(list []adminclient.ListedGroup, least time.Duration, missing *adminclient.Failures) []adminclient.ListedGroup {
	return slices.DeleteFunc(list, func(g adminclient.ListedGroup) bool {
		// The checkpoints of mirrors are stored as the offsets of a group that nobody reads with.
		if g.Type == adminclient.ShareType || g.Group == adminapi.CheckpointGroup {
			return true
		}
		if g.Idle == nil {
			missing.Add(errNoIdleTimes, "get the idle time of group %s", escape.Name(g.Group))
		}
		return g.Idle == nil || *g.Idle < least.Milliseconds()
	})
}

// deleteIdleOptions is the command line of `group delete --idle`.
type deleteIdleOptions struct {
	idle   time.Duration
	dryRun bool
	yes    bool // skip the confirmation prompt
	json   bool
}

// run prints the idle consumer groups with their lag, and then deletes those that are still idle. It
// deletes nothing unless it can name the whole loss.
func (o deleteIdleOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var missing adminclient.Failures
	listed := selectIdle(c.Leaders(env.Now).ListGroups(ctx, nil, &missing), o.idle, &missing)
	listedAt := env.Now()

	groups := describeIdle(ctx, env, c, listed, &missing)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	if err := missing.Err(); err != nil {
		return fmt.Errorf("%w\nnothing was deleted", err)
	}
	if len(groups) == 0 {
		env.Reporter().Printf("no consumer group has been idle for that long")
		return nil
	}

	if err := o.confirm(ctx, env, groups); err != nil || o.dryRun {
		return err
	}

	set := make(adminclient.GroupSet)
	for _, g := range groups {
		set[g.Coordinator] = append(set[g.Coordinator], g.Group)
	}

	// A group that was active during a long wait at the prompt may be idle for o.idle again.
	responses := c.DeleteIdleGroups(ctx, set, func() time.Duration { return o.idle + env.Now().Sub(listedAt) })

	list := make([]cmdutil.Deletion, len(groups))
	for i, g := range groups {
		r := responses[g.Group]
		list[i] = cmdutil.Deletion{Group: g.Group, Deleted: r.Err == nil}
		if r.Err != nil && !errors.Is(r.Err, kerr.GroupIDNotFound) {
			list[i].Err = groupError(r.Err, r.Value)
		}
	}
	return cmdutil.PrintDeleted(env, list, o.json)
}

// describeIdle returns the listed groups that still exist, with their idle times and lag.
func describeIdle(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, listed []adminclient.ListedGroup, missing *adminclient.Failures) []adminclient.Group {
	if len(listed) == 0 {
		return nil
	}
	c.LearnTopicIDs(ctx)
	described := c.DescribeGroups(ctx, adminclient.ByCoordinator(listed))

	var groups []adminclient.Group
	for _, l := range listed {
		switch d := described[l.Group]; {
		case d.Err == nil:
			d.Value.Idle = l.Idle
			groups = append(groups, d.Value)
		case !errors.Is(d.Err, adminclient.ErrNoGroup):
			missing.Add(d.Err, "describe group %s", escape.Name(l.Group))
		}
	}
	c.Leaders(env.Now).MeasureLag(ctx, groups, metadata.CheckTopicName, missing)
	return groups
}

// confirm names the loss, and asks unless --yes or --dry-run is given. The groups are the result of a
// dry run, and otherwise a notice.
func (o deleteIdleOptions) confirm(ctx context.Context, env cmdutil.Env, groups []adminclient.Group) error {
	var unread int64
	var note string
	t := cmdutil.NewTable("GROUP", "IDLE", "LAG", "TOPICS")
	for _, g := range groups {
		var topics []string
		for _, p := range g.Partitions {
			topics = append(topics, p.Topic)
		}
		if len(topics) == 0 {
			topics = []string{"-"}
		}
		t.Add(g.Group, formatIdle(g.Idle), cmdutil.NumberOr(g.Lag, "-"), strings.Join(slices.Compact(topics), ",")+hiddenNote(&g))
		note = cmp.Or(note, hiddenNote(&g))

		if g.Lag != nil {
			unread += *g.Lag
		}
	}

	var err error
	switch {
	case o.dryRun && o.json:
		err = cmdutil.PrintJSON(env.Out, groups...)
	case o.dryRun:
		err = t.Print(env.Out)
	default:
		err = t.Print(env.Err)
	}
	if err != nil {
		return err
	}

	loss := fmt.Sprintf("this deletes the committed offsets of %s, with %s not read yet%s; "+
		"a consumer that comes back skips or repeats records, as its auto.offset.reset says",
		humanize.Count(int64(len(groups)), "group"), cmdutil.FormatRecords(unread), note)
	switch {
	case o.dryRun:
		env.Reporter().Printf("%s", loss)
		env.Reporter().Printf("dry run: nothing was deleted")
	case o.yes:
		env.Reporter().Printf("%s", loss)
	default:
		return env.ConfirmAlways(ctx, loss, "Permanently delete these groups?")
	}
	return nil
}

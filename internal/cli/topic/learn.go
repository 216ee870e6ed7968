package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// This file follows a topic that learns the idempotency keys of its stored records.

// The pauses between two looks at the progress. They double, so that a small topic is not waited for.
const (
	firstLearnPause = 10 * time.Millisecond
	learnPauseMax   = 500 * time.Millisecond
)

// keySourceSettings say what a record's idempotency key is.
var keySourceSettings = []string{settings.KeyBySetting, "dedup.header", settings.KeyHeaderMatchSetting}

// namesKeySource reports whether the command line sets or resets the source of the keys. It does not
// compare values, because a command that is run again after Ctrl-C must wait too.
func (o alterOptions) namesKeySource() bool {
	names := slices.AppendSeq(slices.Clone(o.reset), maps.Keys(o.set))
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(keySourceSettings, name) })
}

// learning is the progress of a topic's partitions.
type learning struct {
	held, unread int64 // summed over the partitions that have responded
	fullest      int64 // the most keys of one partition
	// unknown says why a partition has not responded, or is nil.
	unknown error
}

func (l learning) String() string {
	text := fmt.Sprintf("learning idempotency keys: %s held, up to %s left to read",
		humanize.Count(l.held, "key"), humanize.Count(l.unread, "record"))
	if l.unknown != nil {
		text += "; waiting for " + l.unknown.Error()
	}
	return text
}

// awaitKeys shows the progress until all partitions have the keys of their stored records. It
// outlasts elections and outages.
func awaitKeys(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, topic string, keys settings.Keys) error {
	type bar struct {
		part float64
		text string
	}
	var shown atomic.Pointer[bar]
	shown.Store(&bar{text: "learning idempotency keys"})
	endBar := env.Reporter().ShowBar(func(time.Duration) (float64, string) {
		b := shown.Load()
		return b.part, b.text
	})

	var unreadMax int64
	l, err := pollLearning(ctx, env, c, topic, func(l learning) {
		b := bar{text: l.String()}
		if unreadMax = max(unreadMax, l.unread); unreadMax > 0 && l.unknown == nil {
			b.part = 1 - float64(l.unread)/float64(unreadMax)
		}
		shown.Store(&b)
	})
	endBar()

	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w: the settings were changed, and topic %s goes on learning its idempotency keys; "+
			"run the command again to wait for that", cmdutil.ErrInterrupted, topic)
	case err != nil:
		return fmt.Errorf("the settings were changed, but topic %s may not have learned its idempotency keys: %w", topic, err)
	case keys.Max > 0 && l.fullest >= keys.Max:
		env.Reporter().Printf("warning: topic %s has reached dedup.keys.max, so a resend of an older record is stored again", topic)
	}
	return nil
}

// pollLearning passes the progress to show until nothing is left to learn, and returns the last.
func pollLearning(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, topic string, show func(learning)) (learning, error) {
	for pause := firstLearnPause; ; pause = delay.NextBackoff(pause, firstLearnPause, learnPauseMax) {
		l := readLearning(ctx, env, c, topic)
		switch {
		case l.unknown == nil && l.unread == 0:
			return l, nil
		case l.unknown != nil && !mayPass(l.unknown):
			return l, l.unknown
		}
		show(l)

		if !delay.Sleep(ctx, pause) {
			return l, ctx.Err()
		}
	}
}

// mayPass reports whether an error can end without the user. A deleted topic does not return.
func mayPass(err error) bool {
	passing := kerr.IsRetriable(err) || adminclient.IsUnreachable(err) || errors.Is(err, context.DeadlineExceeded)
	return passing && !errors.Is(err, kerr.UnknownTopicOrPartition)
}

func readLearning(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, topic string) (l learning) {
	detail := c.LookupTopics(ctx, []string{topic})[topic]
	if detail.Err != nil {
		return learning{unknown: fmt.Errorf("the topic's metadata: %w", detail.Err)}
	}

	partitions := adminclient.PartitionsOf(topic, detail.Value.Partitions.Numbers())
	ends := c.Leaders(env.Now, detail.Value).KeysAtEnds(ctx, partitions)
	for _, at := range partitions {
		end := ends[at]
		if end.Value.Keys == nil {
			cause := cmp.Or(end.Err, errors.New("it has no idempotency keys, or is read-only"))
			l.unknown = cmp.Or(l.unknown, fmt.Errorf("partition %d: %w", at.Partition, cause))
			continue
		}
		l.held += end.Value.Keys.Held
		l.unread += end.Value.Keys.Unread
		l.fullest = max(l.fullest, end.Value.Keys.Held)
	}
	return l
}

// printLearning prints a line if partitions of a topic have yet to learn idempotency keys.
func printLearning(out io.Writer, partitions []adminclient.Partition) {
	var numbers []string
	var unread int64
	for _, p := range partitions {
		if p.Keys != nil && p.Keys.Unread > 0 {
			numbers = append(numbers, fmt.Sprint(p.Partition))
			unread += p.Keys.Unread
		}
	}

	if unread > 0 {
		_ = escape.Linef(out, "still learning the idempotency keys of up to %s, whose resends are stored again; partitions: %s",
			humanize.Count(unread, "record"), strings.Join(numbers, ",")) // the caller's buffer keeps the error
	}
}

package topic

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// This file protects a topic's transactional writers from a `topic alter` that turns idempotency
// keys on. A topic with keys rejects their records with an error that is fatal for them.

// writersShown is the number of writers that a warning names.
const writersShown = 5

// confirmStoppingWriters warns that the topic will reject transactional records. It requires a
// confirmation only if it finds a writer, so that scripts need --yes only where they stop one.
func (o alterOptions) confirmStoppingWriters(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, detail kadm.TopicDetail) error {
	n := env.Reporter()
	endStatus := n.Watch(cmdutil.Waiting("looking for transactional writers of topic " + o.topic))
	writers, err := findTransactionalWriters(ctx, env, c, detail)
	endStatus()

	asks := !o.yes && !o.dryRun
	switch {
	case ctx.Err() != nil:
		return cmdutil.ErrInterrupted
	case errors.Is(err, adminclient.ErrNoTransactions):
		return nil
	case len(writers) > 0:
		warning := fmt.Sprintf("warning: a topic with idempotency keys rejects transactional records, so this stops %s of topic %s: %s",
			humanize.Count(int64(len(writers)), "transactional writer"), o.topic, formatWriters(writers))
		if asks {
			return env.ConfirmAlways(ctx, warning, "Turn idempotency keys on for "+o.topic+"?")
		}
		n.Printf("%s", warning)
	case err != nil:
		n.Printf("warning: topic %s will reject transactional records, and checking for its transactional writers failed: %v", o.topic, err)
		if asks {
			return pauseBefore(ctx, n, "turning idempotency keys on")
		}
	default:
		// The topic forgets idle producers, and the cluster hides IDs that the caller may not describe.
		n.Printf("note: topic %s will reject transactional records; none of its recent producers has a transactional ID that you may describe", o.topic)
	}
	return nil
}

// findTransactionalWriters returns the sorted names of the topic's producers that have an open
// transaction in it, or a transactional ID with which they can begin one. With an error, the result
// may be incomplete. The error is adminclient.ErrNoTransactions if the cluster never had any.
func findTransactionalWriters(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, detail kadm.TopicDetail) ([]string, error) {
	if err := c.CheckTransactions(ctx, c.Kafka); err != nil {
		return nil, err
	}
	canBegin := !transactionsDisabled(ctx, c)

	var missing adminclient.Failures
	ids := make(map[int64]string)
	for _, listed := range c.Leaders(env.Now).ListTransactions(ctx, adminclient.TransactionFilter{}, &missing) {
		ids[listed.ProducerID] = listed.ID
	}

	writers := make(map[string]bool)
	partitions := adminclient.PartitionsOf(detail.Topic, detail.Partitions.Numbers())
	for partition, r := range c.Leaders(env.Now, detail).Producers(ctx, partitions) {
		missing.Add(r.Err, "describe producers of %v", partition)
		for _, p := range r.Value {
			switch id, listed := ids[p.ID]; {
			case listed && (canBegin || p.TransactionStart != nil):
				writers[escape.Name(id)] = true
			case p.TransactionStart != nil:
				writers[fmt.Sprintf("producer ID %d", p.ID)] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(writers)), missing.Err()
}

// transactionsDisabled reports whether the cluster is known to reject new transactions.
func transactionsDisabled(ctx context.Context, c *cmdutil.Connection) bool {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	described, err := c.Admin.DescribeBrokerConfigs(ctx)
	if err != nil || len(described) == 0 || described[0].Err != nil {
		return false
	}
	return !slices.ContainsFunc(described[0].Configs, func(config kadm.Config) bool {
		return config.Key == settings.TransactionsSetting && config.MaybeValue() == "true"
	})
}

func formatWriters(names []string) string {
	if len(names) <= writersShown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:writersShown], ", "), len(names)-writersShown)
}

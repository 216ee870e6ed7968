package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/test/compat"
)

// anyLaterTime is for topics whose records get the real time, because the tests turn the brokers' clocks
// back.
const anyLaterTime = "message.timestamp.after.max.ms=9223372036854775807"

// errNotYet makes a step wait for a condition.
var errNotYet = fmt.Errorf("the condition does not hold yet: %w", kerr.OffsetNotAvailable)

// learnAndPromote leaves a mirror that has learned its idempotency keys, and a promoted topic.
func (w *workload) learnAndPromote(source *workload) {
	source.createTopic(compat.LearnedMirror, 1, 1, nil)
	source.createTopic(compat.PromotedTopic, 1, 1, map[string]string{"dedup.by": "key"})
	source.sendKeyed(compat.LearnedMirror, "payout 1", "payout 2")
	source.sendKeyed(compat.LearnedMirror, "payout 3")
	source.sendKeyed(compat.PromotedTopic, "settlement 1", "settlement 2")
	w.copyFrom(source, map[string]int64{compat.LearnedMirror: 3, compat.PromotedTopic: 2})

	// A mirror learns its oldest key last.
	w.copyUntil(source, func() error {
		if w.command("key", "get", compat.LearnedMirror, "payout 1").Run() != nil {
			return errNotYet
		}
		return nil
	}, "--config", compat.LearnedMirror+":dedup.by=key")
	w.manifest.Version4.Mirrors[compat.LearnedMirror] = compat.Mirror{
		EndOffset: 3, Values: map[int64]string{0: "payout 1", 1: "payout 2", 2: "payout 3"},
	}

	w.run("mirror", "promote", "--force", "--yes", "--topics", compat.PromotedTopic)
	w.sendKeyed(compat.PromotedTopic, "settlement 3")
	w.manifest.Version5.Promoted = compat.Mirror{
		EndOffset: 3, Values: map[int64]string{0: "settlement 1", 1: "settlement 2", 2: "settlement 3"},
	}
	w.do("describe the promotion", w.notePromotion)
}

func (w *workload) notePromotion() error {
	var topic struct {
		Promotion struct {
			Checkpoint time.Time `json:"checkpoint"`
		} `json:"promotion"`
	}
	out, err := w.command("topic", "describe", compat.PromotedTopic, "--json").Output()
	err = errors.Join(err, json.Unmarshal(out, &topic))
	w.manifest.Version5.PromotedCheckpoint = topic.Promotion.Checkpoint
	return err
}

// fillDelayedQueue leaves a queue with a delayed record and two dead letters, of which the first is
// retried.
func (w *workload) fillDelayedQueue() {
	const delay = "86400000" // no test waits for so long
	w.createUnlistedTopic(compat.DelayTopic, 1, nil)
	w.run("group", "create", compat.DelayGroup, "--share", "--topic", compat.DelayTopic,
		"--config", "share.retry.backoff.ms="+delay, "--config", "share.retry.backoff.max.ms="+delay)
	w.run("topic", "alter", compat.DelayRetries, "--config", anyLaterTime)

	outcomes := []int8{compat.Accept, compat.Release, compat.Reject, compat.Reject, compat.Accept}
	w.sendKeyed(compat.DelayTopic, "charge 0", "charge 1", "charge 2", "charge 3", "charge 4")
	w.manifest.Version5.Queue = compat.DelayedQueue{Delayed: 1, Retried: "charge 2", Failed: "charge 3"}
	w.do("work on the delayed queue", func() error {
		sub, err := w.client.Subscribe(w.ctx, compat.DelayGroup, compat.DelayTopic)
		if err != nil {
			return err
		}
		counts, err := w.client.Work(w.ctx, sub, func(offset int64) int8 { return outcomes[offset] })
		if err == nil && len(counts) != len(outcomes) {
			return fmt.Errorf("%d records were delivered, want %d", len(counts), len(outcomes))
		}
		return err
	})

	w.do("wait for the dead letters", func() error { return w.client.AwaitEnd(w.ctx, compat.DelayDeadLetters, 2) })
	w.run("group", "retry", compat.DelayGroup, "0:0")
}

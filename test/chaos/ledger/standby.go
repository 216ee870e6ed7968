package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// This file follows docs/standby.md. The numbers are those of its steps.

// logEnd is a partition's end at a promotion.
type logEnd struct {
	Topic     string
	Partition int
	End       int64
}

// keepStandby follows the first steps of the runbook. Step 3 is part of install.
func (w *world) keepStandby(ctx context.Context) error {
	if err := w.oncemqAll(ctx, slices.Concat(w.runbook.createCopiers, w.runbook.allowCopiers)...); err != nil {
		return err
	}

	w.copier = w.newService("copier", false, func() []string {
		book := &w.runbook
		if w.active == w.standby {
			book = book.swapped
		}
		return w.Command(with(book.copy, "--interval", "1s")...)
	})
	return w.startCopying(ctx, w.standby)
}

func (w *world) startCopying(ctx context.Context, destination *site) error {
	w.passive = destination
	if err := w.copier.Restart(ctx); err != nil {
		return err
	}
	return w.awaitCheckpoint(ctx)
}

// awaitCheckpoint waits until the mirrors have no difference, and all that is acknowledged so far.
func (w *world) awaitCheckpoint(ctx context.Context) error {
	since := time.Now()
	return w.Await(ctx, "a checkpoint on "+w.passive.name, func(ctx context.Context) error {
		mirrors, err := chaos.Objects[struct{ Checkpoint time.Time }](ctx, w.Run, "mirror", "status", "--profile", w.passive.name)
		if err != nil {
			return err
		}
		if len(mirrors) != len(topics) {
			return fmt.Errorf("there are %d mirrors, want %d", len(mirrors), len(topics))
		}

		for _, mirror := range mirrors {
			if mirror.Checkpoint.Before(since) {
				return fmt.Errorf("the checkpoint is from %v, want one since %v", mirror.Checkpoint, since)
			}
		}
		return nil
	})
}

// failOver follows "Fail over" up to the restart of the clients. The workers and the copier are already
// down. No application stores offsets itself (step 3), and the relays resend by themselves (step 5).
func (w *world) failOver(ctx context.Context) error {
	// After SIGTERM, a relay would wait for the lost site for seconds.
	if err := killAll(w.relays...); err != nil {
		return err
	}
	w.active = w.standby
	w.passive = nil

	if err := w.tryUnfinishedFailover(ctx); err != nil {
		return err
	}

	promotion, err := chaos.Object[struct{ Partitions []logEnd }](ctx, w.Run, with(w.runbook.force, "--yes")...)
	if err != nil {
		return err
	}
	if err := w.measureLoss(ctx, promotion.Partitions); err != nil {
		return err
	}
	if err := w.requireFailedStatus(ctx, "no relay has followed the promotion"); err != nil {
		return err
	}

	if w.without == "resend" {
		return w.preventResend(ctx)
	}
	return nil
}

func (w *world) startClients(ctx context.Context) error { return startAll(ctx, w.clients()...) }

// copyBack follows steps 1 to 5 of "Go back".
func (w *world) copyBack(ctx context.Context) error {
	w.Logf("prod returns, and becomes the standby")
	if err := w.allOf(w.prod).Restart(ctx); err != nil {
		return err
	}
	if err := w.saveUncopied(ctx); err != nil {
		return err
	}

	if err := w.deleteTopics(ctx, w.prod); err != nil {
		return err
	}
	if err := w.oncemqAll(ctx, w.runbook.swapped.allowCopiers...); err != nil {
		return err
	}

	// No user has changed (step 4), and no ACL was revoked, so no difference may be left (step 5).
	return w.startCopying(ctx, w.prod)
}

// saveUncopied reads prod's records from the printed ends on. They must include all that the
// standby lacked.
func (w *world) saveUncopied(ctx context.Context) error {
	saved := keySet{}
	for _, end := range w.tally.loss.ends {
		if end.Topic != topic {
			continue
		}
		records, err := w.readTopic(ctx, w.prod, topic, "-p", fmt.Sprint(end.Partition), "-o", fmt.Sprint(end.End))
		if err != nil {
			return err
		}
		for _, record := range records {
			saved[record.Key] = true
		}
	}

	if lacking := w.tally.loss.uncopied.without(saved); len(lacking) > 0 {
		return fmt.Errorf("prod lacks %d uncopied payments after the printed ends: %v", len(lacking), lacking)
	}
	return nil
}

// switchBack follows steps 6 and 7 of "Go back". The shop keeps taking payments.
func (w *world) switchBack(ctx context.Context) error {
	w.Logf("switching back to prod")
	if err := stopAll(ctx, w.clients()...); err != nil {
		return err
	}
	if err := w.Oncemq(ctx, w.runbook.swapped.promote...); err != nil {
		return err
	}
	if err := w.copier.stop(ctx); err != nil {
		return err
	}

	w.active = w.prod
	if err := w.startClients(ctx); err != nil {
		return err
	}

	if err := w.deleteTopics(ctx, w.standby); err != nil {
		return err
	}
	if err := w.startCopying(ctx, w.standby); err != nil {
		return err
	}
	return w.revokeFurtherRights(ctx)
}

func (w *world) deleteTopics(ctx context.Context, s *site) error {
	return w.Oncemq(ctx, slices.Concat([]string{"topic", "delete", "--yes", "--profile", s.name}, topics)...)
}

// revokeFurtherRights deletes the ACLs that let the copier write to prod.
func (w *world) revokeFurtherRights(ctx context.Context) error {
	for _, revoke := range w.runbook.revokeCopier {
		if err := w.Oncemq(ctx, with(revoke, "--yes")...); err != nil {
			return err
		}
	}
	return nil
}

// oncemqAll runs commands until one fails.
func (w *world) oncemqAll(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if err := w.Oncemq(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

package main

// This file requires `oncemq outbox status` to fail whenever the active topic lacks a sent payment.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"time"
)

// statusInterval is the time between two runs of the command during the faults.
const statusInterval = time.Second

// statuses has the results of the command.
type statuses struct {
	passed, failed int
	// concealed has the keys that the topic has lacked although the command had succeeded.
	concealed []string
}

// runStatus returns the command's output as a problem if it has exited with 1, and otherwise "".
func (w *world) runStatus(ctx context.Context) (problem string, _ error) {
	err := w.Oncemq(ctx, "outbox", "status", "--db", w.shopDB.url)
	if exit, exited := errors.AsType[*exec.ExitError](err); exited && exit.ExitCode() == 1 {
		w.statuses.failed++
		return err.Error(), nil
	}
	if err == nil {
		w.statuses.passed++
	}
	return "", err
}

// auditStatus is runStatus. After a success, it looks for the rows that were sent before the command
// began in the active topic.
//
// A row that a relay has made pending again in the meantime is not expected there, because the
// command has reported it as pending. So the database is read after the command.
func (w *world) auditStatus(ctx context.Context) (problem string, _ error) {
	began := time.Now()
	if problem, err := w.runStatus(ctx); problem != "" || err != nil {
		return problem, err
	}

	return "", w.Await(ctx, "the sent rows and the topic's records", func(ctx context.Context) error {
		sent, err := w.shopDB.keys(ctx, "SELECT idempotency_key FROM oncemq_outbox WHERE outcome = 'sent' AND done_at < $1", began)
		if err != nil {
			return err
		}
		stored, err := w.storedKeys(ctx, w.active)
		if err == nil {
			w.statuses.concealed = slices.AppendSeq(w.statuses.concealed, maps.Keys(sent.without(stored)))
		}
		return err
	})
}

// watchStatus audits the command again and again until ctx ends.
func (w *world) watchStatus(ctx context.Context) error {
	for {
		_, err := w.auditStatus(ctx)
		if err == nil {
			err = w.Wait(ctx, statusInterval)
		}

		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// requireFailedStatus fails unless the command does.
func (w *world) requireFailedStatus(ctx context.Context, situation string) error {
	problem, err := w.runStatus(ctx)
	if problem == "" && err == nil {
		return fmt.Errorf("`oncemq outbox status` has succeeded although %s", situation)
	}
	w.trace("status while " + situation + ": " + problem)
	return err
}

// tryUnfinishedFailover points the relays at the standby before its promotion. They reach a topic
// there, which lacks sent payments.
func (w *world) tryUnfinishedFailover(ctx context.Context) error {
	if err := startAll(ctx, w.relays...); err != nil {
		return err
	}

	// Until then the command would fail for the lost site.
	err := w.awaitNone(ctx, "the relays to find a mirror", "SELECT t::text FROM oncemq_outbox_topics t WHERE coalesce(fault, '') !~ 'is a mirror'")
	if err != nil {
		return err
	}
	if err := w.requireFailedStatus(ctx, "the relays use a mirror"); err != nil {
		return err
	}
	return stopAll(ctx, w.relays...)
}

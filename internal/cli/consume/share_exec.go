package consume

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// failedPlacesMax limits the records that failedRecords can tell apart.
const failedPlacesMax = 100_000

// execute is deliver for --exec. It runs the program for each record of a fetch, and renews the locks
// meanwhile. It accepts a record if the program succeeds, and releases it otherwise.
func (w *worker) execute(ctx context.Context, f fetched) error {
	always := context.WithoutCancel(ctx)
	held := holdRecords(f.records, f.session.acknowledge, f.session.lockDuration, w.reporter, w.env.Now)

	var released []delivery
	for d, ok := held.peek(); ok && w.failure == nil && ctx.Err() == nil && w.wantsMore(); d, ok = held.peek() {
		stopRenewing := cmdutil.Every(settleInterval, func() { held.renew(always) }, func() {})
		_, err := w.executor.run(ctx, d.Record, d.count) // a share group has no filter
		stopRenewing()

		failed, ran := errors.AsType[programFailure](err)
		switch {
		case err == nil:
			w.printed++
			w.failed.remove(d)
			held.settle(always, share.Accept)
		case ran:
			w.printed++
			w.failed.add(d)
			w.reporter.Printf("released %s after delivery %d: %v", placeOf(d.Record), d.count, failed)
			held.settle(always, share.Release)
			released = append(released, d)
		default:
			// The next records would probably fail alike, and each would lose its attempts.
			w.failure = fmt.Errorf("%s is not accepted (delivery %d): %w", placeOf(d.Record), d.count, err)
			held.settle(always, share.Release)
			released = append(released, d)
		}
	}

	w.account(always, held)
	w.warnAboutLastAttempts(always, released)
	return nil
}

// failedRecords are the records whose latest run of the program has failed. A record beyond
// failedPlacesMax is not remembered, and counts as failed even if it succeeds later.
type failedRecords struct {
	places     map[string]bool
	overflowed bool
}

func (f *failedRecords) add(d delivery) {
	switch {
	case f.places == nil:
		f.places = map[string]bool{placeOf(d.Record): true}
	case len(f.places) < failedPlacesMax:
		f.places[placeOf(d.Record)] = true
	default:
		f.overflowed = true
	}
}

func (f *failedRecords) remove(d delivery) { delete(f.places, placeOf(d.Record)) }

// err returns nil if no record has failed.
func (f *failedRecords) err() error {
	switch {
	case f.overflowed:
		return fmt.Errorf("the command has failed for more than %s", cmdutil.FormatRecords(failedPlacesMax))
	case len(f.places) > 0:
		return fmt.Errorf("the command has failed for %s that this worker has not accepted since", cmdutil.FormatRecords(int64(len(f.places))))
	}
	return nil
}

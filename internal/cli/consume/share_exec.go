package consume

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// execDrainMax replaces drainMax with --exec, since a program may be in the middle of a payment.
	execDrainMax = 10 * time.Second
	// failedPlacesMax limits the records that failedRecords can tell apart.
	failedPlacesMax = 100_000
)

// prepareProgram does nothing without --exec. It comes before the worker joins, so that a mistake uses
// up no attempt.
func (w *worker) prepareProgram(ctx context.Context, client kmsg.Requestor) (err error) {
	if w.o.exec == "" {
		return nil
	}

	w.program = program{command: w.o.exec, stdout: w.env.Out, stderr: w.env.Err}
	if err := w.program.check(ctx); err != nil {
		return err
	}
	w.keys.client = client
	w.keys.sources, err = readKeySources(ctx, client, w.o.topics)
	return err
}

// execute is deliver for --exec. It runs the program for each record of a fetch, and renews the locks
// meanwhile. It accepts a record if the program succeeds, and releases it otherwise.
func (w *worker) execute(ctx context.Context, f fetched) error {
	always := context.WithoutCancel(ctx)
	held := holdRecords(f.records, f.session.acknowledge, f.session.lockDuration, w.reporter, w.env.Now)

	var released []delivery
	for d, ok := held.peek(); ok && w.failure == nil && ctx.Err() == nil && w.wantsMore(); d, ok = held.peek() {
		stopRenewing := cmdutil.Every(settleInterval, func() { held.renew(always) }, func() {})
		err := w.runProgram(ctx, d)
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

// runProgram runs the program for one record. Any error but a programFailure means that the program
// has not seen the record.
func (w *worker) runProgram(ctx context.Context, d delivery) error {
	found, err := w.selector.tryPatiently(ctx, d.Record)
	if err != nil {
		return cmdutil.WithSchemaAdvice(err)
	}
	key, err := w.keys.of(ctx, d.Record)
	if err != nil {
		return err
	}

	w.text = w.o.format.AppendDelivered(w.text[:0], d.Record, d.count, found.key, found.value)
	return w.program.run(ctx, w.text, map[string]string{
		"ONCEMQ_IDEMPOTENCY_KEY": keyForEnvironment(key),
		"ONCEMQ_TOPIC":           d.Topic,
		"ONCEMQ_PARTITION":       strconv.Itoa(int(d.Partition)),
		"ONCEMQ_OFFSET":          strconv.FormatInt(d.Offset, 10),
		"ONCEMQ_DELIVERY_COUNT":  strconv.Itoa(int(d.count)),
	})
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

package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// worker sends the rows of one topic, in rounds.
type worker struct {
	*Relay
	topic string
	log   *slog.Logger

	permit    atomic.Pointer[permit] // nil while the worker must not send
	lastFault atomic.Pointer[string] // nil unless the last round has failed
	woken     chan struct{}          // signals pending rows to the worker
	failed    chan struct{}          // signals to the keeper that the worker has dropped its permit

	// Only run uses the other fields.
	problems problemLog
	sender   Sender // nil until it is needed
	target   Target // of the sender
	mode     sendMode
	rowsMax  int // of a round; it doubles with each send that succeeds
	fairness fairness
	chain    chain
	locks    problemLog
}

// sendMode says how a worker sends its next rows.
type sendMode uint8

const (
	// batching sends many rows together. An invalid one fails them all.
	batching sendMode = iota
	// probing follows a failed send, and sends one row alone. That finds an invalid row, and keeps the
	// window of further rows from starting while the topic stores nothing.
	probing
)

func newWorker(r *Relay, topic string) *worker {
	log := r.cfg.Logger.With("topic", topic)
	return &worker{
		Relay:    r,
		topic:    topic,
		log:      log,
		woken:    make(chan struct{}, 1),
		failed:   make(chan struct{}, 1),
		problems: problemLog{log: log, now: r.cfg.Now, failing: "failed to send rows; they stay pending", recovered: "rows are being sent again"},
		locks:    problemLog{log: log, now: r.cfg.Now, failing: "some rows have to wait", recovered: "no row is locked"},
		rowsMax:  roundRowsMax,
	}
}

// wake asks for a round, and reports whether the worker has a permit.
func (w *worker) wake() bool {
	workqueue.Signal(w.woken)
	return w.permit.Load() != nil
}

// fault returns why the last round has failed, if it has.
func (w *worker) fault() string {
	if text := w.lastFault.Load(); text != nil {
		return *text
	}
	return ""
}

// run starts rounds until ctx ends. Only the end of roundCtx interrupts one.
func (w *worker) run(ctx, roundCtx context.Context) {
	defer w.closeSender()

	for {
		select {
		case <-ctx.Done():
			return
		case <-w.woken:
		}

		p := w.permit.Load()
		if p == nil || hasPassed(p.until, w.cfg.Now()) {
			continue
		}

		more, err := w.round(roundCtx, p)
		if roundCtx.Err() != nil {
			return
		}
		w.noteRound(err)
		if more {
			w.wake()
		}
	}
}

// noteRound makes the keeper check the topic again after a failure.
func (w *worker) noteRound(err error) {
	switch {
	case err == nil:
		w.lastFault.Store(nil)
		w.problems.note(nil)
		return
	case !errors.Is(err, store.ErrChanged):
		w.lastFault.Store(new(describe(err)))
		w.problems.note(err)
	}

	w.fairness.skipped = nil
	w.chain = chain{}
	w.permit.Store(nil)
	workqueue.Signal(w.failed)
}

// round sends the first pending rows, and reports whether another round should follow at once.
func (w *worker) round(ctx context.Context, p *permit) (more bool, err error) {
	skipping := w.fairness.skipped != nil
	c, release, err := w.choose(ctx, p)
	if err != nil {
		return false, err
	}
	defer release()

	// A probing round reads further only to get past locked rows.
	if w.mode == probing && len(c.rows) > 1 {
		c.rows, c.more = c.rows[:1], true
	}
	if w.mode == probing && len(c.rows) == 0 && c.locked > 0 {
		w.rowsMax = min(2*w.rowsMax, roundRowsMax)
	}

	err = w.deliver(ctx, p, c.rows)
	unfinished := len(c.rows) > 0 && w.mode == probing
	return c.more || unfinished || skipping || w.fairness.skipped != nil, err
}

// deliver starts, sends and marks rows, one chunk after the other, until one fails. While a chunk
// is sent, the database starts the next one and marks the previous one.
func (w *worker) deliver(ctx context.Context, p *permit, rows []store.Row) error {
	var starting, marking errgroup.Group
	start := func(chunk []store.Row) {
		starting.Go(func() error { return w.cfg.Store.Start(ctx, p.state, chunk) })
	}

	chunks := slices.Collect(slices.Chunk(rows, chunkRowsMax))
	if len(chunks) > 0 {
		start(chunks[0])

		// The check runs while the database syncs the start, so that it delays the rows less.
		starting.Go(func() error { return w.cfg.Store.CheckOrder(ctx, w.topic) })
	}

	var sendErr error
	for i, chunk := range chunks {
		if starting.Wait() != nil {
			break
		}
		if i+1 < len(chunks) {
			start(chunks[i+1])
		}

		var results map[store.Result][]store.Row
		results, sendErr = w.send(ctx, p, chunk)

		// The rows stay pending unless it is certain that no earlier one was lost.
		last, err := w.takeLastRecords(ctx, p)
		if err != nil {
			sendErr = cmp.Or(sendErr, err)
			break
		}

		markErr := marking.Wait()
		marking.Go(func() error { return w.mark(ctx, p, results, last) })
		if sendErr != nil || w.mode == probing || markErr != nil {
			break
		}
	}
	return cmp.Or(sendErr, starting.Wait(), marking.Wait())
}

// takeLastRecords returns the last records that the worker has stored since the previous call, if
// the topic still has those before them.
func (w *worker) takeLastRecords(ctx context.Context, p *permit) (store.Records, error) {
	last, breaks := w.chain.take()
	absent, err := absentWitnesses(ctx, w.cfg.Cluster, p.topic, p.state.Now, breaks)
	if len(absent) > 0 {
		return nil, fmt.Errorf("partition %d no longer has a record that it has acknowledged", absent[0].partition)
	}
	return last, err
}

// send sends rows until one fails, and returns them by their results. The error is nil if the
// failure was the fault of a row, which the next rounds then find.
func (w *worker) send(ctx context.Context, p *permit, rows []store.Row) (map[store.Result][]store.Row, error) {
	results := make(map[store.Result][]store.Row)
	if err := w.openSender(p.topic.Target); err != nil {
		return results, err
	}

	// A row is rejected only after a failure, when it goes alone through a sender with fresh
	// settings.
	alone := w.mode == probing

	w.chain.continueFrom(p.state)

	var failed bool
	var fault error
	for _, wave := range waves(rows) {
		began := w.cfg.Now()
		deliveries := w.sender.Send(ctx, wave, p.until)
		if err := w.noteStored(ctx, p, wave, deliveries, began); err != nil {
			return nil, err
		}

		for i, delivery := range deliveries {
			result := delivery.result(alone)
			results[result] = append(results[result], wave[i])

			failed = failed || delivery.Err != nil
			if !delivery.Invalid {
				fault = cmp.Or(fault, delivery.Err)
			}
		}

		if failed {
			w.closeSender()
			w.mode = probing
			w.rowsMax = 1
			return results, fault
		}
	}

	w.mode = batching
	w.rowsMax = min(2*w.rowsMax, roundRowsMax)
	return results, nil
}

// noteStored adds the new records of a wave to the chain. One that has an offset from before the
// permit shows a loss, whose traces it has just covered, so that loss is stored at once.
func (w *worker) noteStored(ctx context.Context, p *permit, wave []store.Row, deliveries []Delivery, began time.Time) error {
	ended := w.cfg.Now()
	for i, delivery := range deliveries {
		at := delivery.Stored
		if at == nil {
			continue
		}

		if known := p.topic.Partitions; int(at.Partition) < len(known) && at.Offset < known[at.Partition].End {
			return cmp.Or(w.cfg.Store.NoteLoss(ctx, p.state.Destination, at.Partition), error(lossError{number: int(at.Partition)}))
		}

		record := store.Record{Offset: at.Offset, IdempotencyKey: wave[i].IdempotencyKey, Time: p.state.Now}
		w.chain.add(at.Partition, link{Record: record, sent: began}, ended)
	}
	return nil
}

// mark stores the outcomes of rows, and logs those that need an operator.
func (w *worker) mark(ctx context.Context, p *permit, results map[store.Result][]store.Row, last store.Records) error {
	marked, err := w.cfg.Store.Mark(ctx, p.state, results, last)
	for outcome, count := range marked {
		w.counters.add(w.topic, outcome, count)
	}

	for result, rows := range results {
		if result.Outcome != store.Sent && marked[result.Outcome] > 0 {
			w.log.Error("rows need an operator; see `oncemq outbox status`",
				"outcome", result.Outcome, "rows", len(rows), "first_idempotency_key", rows[0].IdempotencyKey, "detail", result.Detail)
		}
	}
	return err
}

// openSender makes w.sender one for the topic's current IDs and settings.
func (w *worker) openSender(target Target) error {
	if w.sender != nil && w.target == target {
		return nil
	}
	w.closeSender()

	sender, err := w.cfg.Cluster.NewSender(target)
	if err != nil {
		return err
	}
	w.sender = sender
	w.target = target
	return nil
}

func (w *worker) closeSender() {
	if w.sender != nil {
		w.sender.Close()
		w.sender = nil
	}
}

package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// cpuTurnMax is how long one fetch response keeps a CPU from other searches.
	cpuTurnMax = 50 * time.Millisecond
	// schemaWaitMax is how long a search holds a batch while it waits for a schema. The lookup goes on
	// without it.
	schemaWaitMax = 250 * time.Millisecond
)

// cpuTurn is the right to read and examine a fetch response. It is taken once the response begins
// to arrive, so a frozen node or a quota holds none, and a search that waits for it holds no batch.
// It expires by itself, because its holder may be waiting for memory or for the schema registry.
type cpuTurn struct {
	queue   *turns.Queue[any]
	owner   any
	expired atomic.Bool
	waiting context.Context // limits the holder's waits for a schema
	end     func()          // nil unless the turn was taken
}

func (t *cpuTurn) take(ctx context.Context) error {
	t.release()
	release, err := t.queue.Take(ctx, t.owner, 1)
	if err != nil {
		return ErrSearchesBusy
	}

	t.expired.Store(false)
	timer := time.AfterFunc(cpuTurnMax, func() {
		t.expired.Store(true)
		release()
	})

	waiting, cancel := context.WithTimeout(ctx, schemaWaitMax)
	t.waiting = waiting
	t.end = func() {
		timer.Stop()
		cancel()
		release()
	}
	return nil
}

func (t *cpuTurn) release() {
	if t.end != nil {
		t.end()
		t.end = nil
	}
}

// errFull ends the fetches of a step whose result is full.
var errFull = errors.New("the result is full")

// scanOpen searches the open partitions that have not failed, on all their leaders at once.
func (s *step) scanOpen(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	unfinished := slices.DeleteFunc(slices.Clone(s.at.open), (*recordclient.Span).Done)
	var nodes panics.Group
	for n, led := range s.ByLeader(unfinished) {
		w := &worker{
			step:   s,
			node:   n,
			ctx:    ctx,
			cancel: cancel,
			turn:   cpuTurn{queue: s.search.runner.cpus, owner: s.Owner},
		}
		w.checkpoint = w.checkWithinRecord
		nodes.Go(func() { w.run(led) })
	}
	nodes.Wait()
}

// worker is the part of a step that belongs to one node.
type worker struct {
	step   *step
	node   *scan.Node
	ctx    context.Context
	cancel context.CancelCauseFunc
	turn   cpuTurn
	// checkpoint is checkWithinRecord, bound once instead of for each record.
	checkpoint func() error
}

var errShortLog = errors.New("its leader has no records up to the end of the range yet")

func (w *worker) run(spans []*recordclient.Span) {
	s, n := w.step, w.node
	end := n.Sweep(func() error { return w.turn.take(w.ctx) })
	defer end()
	defer w.turn.release()

	for len(spans) > 0 && n.HasRoom() {
		moved, err := n.Fetch(w.ctx, s.Metadata, spans, 0, w.visit)
		w.turn.release()

		stuck := !moved && !n.Halted && !slices.ContainsFunc(spans, (*recordclient.Span).Done)
		if err == nil && stuck {
			err = errShortLog
		}
		spans = slices.DeleteFunc(spans, (*recordclient.Span).Done)
		if err != nil && !errors.Is(context.Cause(w.ctx), errFull) {
			for _, sp := range spans {
				sp.Err = err
			}
		}

		resume := s.search.now().Add(n.Throttled)
		if err != nil || w.ctx.Err() != nil || !resume.Before(s.deadline) {
			s.mu.Lock()
			if resume.After(s.search.throttledUntil) {
				s.search.throttledUntil = resume
			}
			s.mu.Unlock()
			return
		}

		// The first partition may fill a response. Rotating them finds the matches of all early.
		if len(spans) > 1 {
			spans = append(spans[1:], spans[0])
		}
	}
}

// visit is a visitor. It checks the time only after a record, so that every fetch makes progress.
func (w *worker) visit(sp *recordclient.Span, e *recordclient.Entry) bool {
	if w.node.Halted || w.ctx.Err() != nil {
		w.node.Halted = true
		return false
	}

	passed := w.examine(sp, e)
	if w.turn.expired.Load() && !w.node.Halted {
		w.node.Halted = w.step.overdue() || w.continueTurn() != nil
	}
	return passed
}

var errGaveWay = errors.New("the search has given way to producers or other reads")

// continueTurn follows an expired turn with another, unless others need the memory of the batch.
func (w *worker) continueTurn() error {
	switch {
	case w.node.Obstructs():
		return errGaveWay
	case w.node.HoldsSharedTurn(): // at most one search runs without a turn
		return nil
	}
	return w.turn.take(w.ctx)
}

// checkWithinRecord keeps a large record from outlasting its search or its turn. The step's
// deadline does not apply, or the search would never get past that record.
func (w *worker) checkWithinRecord() error {
	if w.ctx.Err() != nil || !w.turn.expired.Load() {
		return context.Cause(w.ctx)
	}
	return w.continueTurn()
}

// examine reports whether the search is done with a record.
func (w *worker) examine(sp *recordclient.Span, e *recordclient.Entry) bool {
	s := w.step
	from, to := s.at.from, s.at.to
	if from.Kind == scan.StartTime && e.Timestamp < from.N { // an unreadable entry has its batch's newest time
		return true
	}
	if e.Unreadable {
		return w.fail(sp, e, fmt.Errorf("%w: %w", scan.ErrUnreadable, sp.Unreadable))
	}
	if to.Kind == scan.StartTime && (e.Timestamp >= to.N || e.Timestamp < 0) {
		return true
	}

	r := recordfilter.Record{
		Topic:      s.Topic,
		Key:        e.Key,
		Value:      e.Value,
		Headers:    e.Headers(),
		KeySource:  s.Metadata.Keys,
		Checkpoint: w.checkpoint,
	}
	matches, err := s.Filter.Match(w.turn.waiting, r)
	if err != nil || !matches {
		return err == nil || w.fail(sp, e, err)
	}

	keep, err := s.collect(w.turn.waiting, s.Metadata, sp.Partition, e)
	if err != nil {
		return w.fail(sp, e, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var kept bool
	if !s.full {
		kept, s.full = keep()
	}
	if s.full {
		w.cancel(errFull)
	}
	return kept
}

// causesMax limits the unexamined records of a searcher whose cause it keeps.
const causesMax = 3

var (
	errSlowRegistry = errors.New("the schema registry has not responded yet")
	errNoRegistry   = errors.New("cannot examine records in a schema registry's wire format: start the nodes with --schema-registry URL")
)

// fail passes over a record that can never be examined, and otherwise keeps the position before it.
func (w *worker) fail(sp *recordclient.Span, e *recordclient.Entry, err error) bool {
	switch cause := context.Cause(w.ctx); {
	case errors.Is(cause, errFull):
		return false
	case cause != nil || errors.Is(err, schemaregistry.ErrUnavailable):
		sp.Err = cmp.Or(cause, err)
		return false
	case errors.Is(err, errGaveWay), errors.Is(err, ErrSearchesBusy):
		sp.Err = err
		w.node.Halted = true
		return false
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled): // the turn's wait
		sp.Err = errSlowRegistry
		w.node.Halted = true
		return false
	}

	s := w.step
	s.mu.Lock()
	defer s.mu.Unlock()

	s.search.unexamined++
	if errors.Is(err, recordfilter.ErrNoDecoder) {
		if !s.search.lacksRegistry {
			s.search.lacksRegistry = true
			s.Notes.AddError(errNoRegistry)
		}
	} else if s.search.causes < causesMax {
		s.search.causes++
		if errors.Is(err, schemaregistry.ErrMayBeRawKey) {
			err = fmt.Errorf("%w, which needs a search with raw keys (raw_keys=true)", err)
		}
		s.Notes.AddError(fmt.Errorf("cannot examine offset %d of partition %d: %w", e.Offset, sp.Partition, err))
	}
	return true
}

package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// cpuTurnMax is how long one fetch response keeps a CPU from other searches.
	cpuTurnMax = 50 * time.Millisecond
	// schemaWaitMax is how long a search holds a batch while it waits for a schema. The lookup goes on
	// without it.
	schemaWaitMax = 250 * time.Millisecond
)

// cpuTurn is the right to read and examine a fetch response. It is taken once the response begins to
// arrive, so a frozen node or a quota holds none, and a search that waits for it holds no batch. It
// expires by itself, because its holder may be waiting for memory or for the schema registry.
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
	t.waiting, t.end = waiting, func() {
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
	var nodes panics.Group
	for n, led := range s.byLeader(slices.DeleteFunc(slices.Clone(s.at.open), (*span).done)) {
		w := &searchWorker{step: s, node: n, ctx: ctx, cancel: cancel, turn: cpuTurn{queue: s.store.cpus, owner: s.Owner}}
		nodes.Go(func() { w.run(led) })
	}
	nodes.Wait()
}

// searchWorker is the part of a step that belongs to one node.
type searchWorker struct {
	step   *step
	node   *nodeScanner
	ctx    context.Context
	cancel context.CancelCauseFunc
	turn   cpuTurn
}

var errShortLog = errors.New("its leader has no records up to the end of the range yet")

func (w *searchWorker) run(spans []*span) {
	s, n := w.step, w.node
	n.beforeRead, n.wide = func() error { return w.turn.take(w.ctx) }, true
	defer func() { n.beforeRead, n.wide, n.halted = nil, false, false }()
	defer w.turn.release()

	for len(spans) > 0 && n.hasRoom() {
		moved, err := n.fetch(w.ctx, s.topic, spans, 0, w.visit)
		w.turn.release()
		if err == nil && !moved && !n.halted && !slices.ContainsFunc(spans, (*span).done) {
			err = errShortLog
		}
		spans = slices.DeleteFunc(spans, (*span).done)
		if err != nil && !errors.Is(context.Cause(w.ctx), errFull) {
			for _, sp := range spans {
				sp.err = err
			}
		}
		resume := s.store.now().Add(n.throttled)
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
func (w *searchWorker) visit(sp *span, e *entry) bool {
	if w.node.halted || w.ctx.Err() != nil {
		w.node.halted = true
		return false
	}
	passed := w.examine(sp, e)
	if w.turn.expired.Load() && !w.node.halted {
		w.node.halted = w.step.overdue() || w.turn.take(w.ctx) != nil
	}
	return passed
}

// examine reports whether the search is done with a record.
func (w *searchWorker) examine(sp *span, e *entry) bool {
	s := w.step
	from, to := s.at.from, s.at.to
	if from.Kind == StartTime && e.Timestamp < from.N { // an unreadable entry has its batch's newest time
		return true
	}
	if e.unreadable {
		return w.fail(sp, e, fmt.Errorf("%w: %w", ErrUnreadable, sp.unreadable))
	}
	if to.Kind == StartTime && (e.Timestamp >= to.N || e.Timestamp < 0) {
		return true
	}
	matches, err := s.Filter.Match(w.turn.waiting, e.Key, e.Value, e.Headers())
	if err != nil || !matches {
		return err == nil || w.fail(sp, e, err)
	}
	keep, err := s.collect(w.turn.waiting, s.topic, sp.partition, e)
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
func (w *searchWorker) fail(sp *span, e *entry, err error) bool {
	switch cause := context.Cause(w.ctx); {
	case errors.Is(cause, errFull):
		return false
	case cause != nil || errors.Is(err, schemaregistry.ErrUnavailable):
		sp.err = cmp.Or(cause, err)
		return false
	case errors.Is(err, w.turn.waiting.Err()):
		sp.err, w.node.halted = errSlowRegistry, true
		return false
	}
	s := w.step
	s.mu.Lock()
	defer s.mu.Unlock()
	s.search.unexamined++
	if errors.Is(err, recordfilter.ErrNoDecoder) {
		if !s.search.lacksRegistry {
			s.search.lacksRegistry = true
			s.notes.AddError(errNoRegistry)
		}
	} else if s.search.causes < causesMax {
		s.search.causes++
		s.notes.AddError(fmt.Errorf("cannot examine offset %d of partition %d: %w", e.Offset, sp.partition, err))
	}
	return true
}

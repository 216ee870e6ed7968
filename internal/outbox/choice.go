package outbox

// This file chooses the rows of a round.

import (
	"context"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/outbox/store"
)

// choice is the result of choose.
type choice struct {
	rows   []store.Row
	locked int // the number of rows that were left out for a lock on them
	// more means that the next round will find further rows that it can use.
	more bool
}

// choose returns the rows to send next, and marks those before them that must not be sent. The caller
// calls release when it no longer holds the rows, unless err is set.
func (w *worker) choose(ctx context.Context, p *permit) (c choice, release func(), err error) {
	began := w.cfg.Now()
	limit := w.fairness.limit()
	rowsMax := min(w.rowsMax, limit.rows())

	read, release, err := w.read(ctx, p, rowsMax)
	if err != nil {
		return c, nil, err
	}
	full := len(read) == rowsMax || len(read) > 0 && read[len(read)-1].Omitted

	free, held, locked, err := w.skipLocked(ctx, p, read)
	if err != nil {
		release()
		return c, nil, err
	}

	// These outcomes come first, because the later rows of their record keys are about to be sent.
	valid, err := w.setAside(ctx, p, free)
	if err != nil {
		release()
		return c, nil, err
	}
	rows, busy := limitKeys(valid)

	// Locked rows count as used, so that the reads grow until they reach past them.
	if used := len(rows) + len(free) - len(valid) + locked; full || used < len(read) {
		limit.noteUsed(used)
	}
	w.fairness.noteRead(began, w.cfg.Now(), full, append(held, busy...))

	return choice{rows: rows, locked: locked, more: len(free) > 0 && (full || len(busy) > 0)}, release, nil
}

// read returns the next rows. The caller calls release when it no longer holds them, unless err is
// set.
func (w *worker) read(ctx context.Context, p *permit, rowsMax int) (rows []store.Row, release func(), err error) {
	selection := store.Selection{
		Topic:       w.topic,
		RowsMax:     rowsMax,
		BytesMax:    roundBytesMax,
		RowBytesMax: min(p.topic.BytesMax, rowBytesMax),
		SkippedKeys: w.fairness.skipped,
	}
	for {
		reserved := min(selection.BytesMax, relayBytesMax/2)
		if err := w.shared.memory.Acquire(ctx, reserved); err != nil {
			return nil, nil, err
		}
		if rows, err = w.readValidText(ctx, selection); err != nil {
			w.shared.memory.Release(reserved)
			return nil, nil, err
		}

		// A topic that stalls holds only what it has read.
		var used int64
		for _, row := range rows {
			if !row.Omitted {
				used = min(used+row.Bytes, reserved)
			}
		}
		w.shared.memory.Release(reserved - used)

		if len(rows) == 0 || !rows[0].Omitted || rows[0].Bytes > selection.RowBytesMax {
			return rows, func() { w.shared.memory.Release(used) }, nil
		}

		// The first row is larger than a round, and the topic accepts it.
		selection.BytesMax = rows[0].Bytes
	}
}

// readValidText rejects the rows that make a read fail. It then reads no further than it has looked,
// because more such rows may keep arriving.
func (w *worker) readValidText(ctx context.Context, selection store.Selection) ([]store.Row, error) {
	rows, err := w.cfg.Store.Read(ctx, selection)
	if !store.IsUnreadable(err) {
		return rows, err
	}

	examined, err := w.rejectUnreadable(ctx, w.topic, err)
	if err != nil {
		return nil, err
	}
	selection.LastID = &examined
	return w.cfg.Store.Read(ctx, selection)
}

var errLocked = errors.New("an open transaction has locked a pending row, which holds up the later rows of its record key")

// skipLocked is holdBack for the rows that the relay could not mark. It also counts those.
func (w *worker) skipLocked(ctx context.Context, p *permit, rows []store.Row) (kept []store.Row, held [][]byte, locked int, err error) {
	var doubtful []store.Row
	isLocked := make(map[store.RowID]bool)
	for _, row := range rows {
		if row.MayBeLocked {
			doubtful = append(doubtful, row)
			isLocked[row.ID] = true
		}
	}

	if doubtful != nil {
		unlocked, err := w.cfg.Store.Unlocked(ctx, p.state.Destination, doubtful)
		if err != nil {
			return nil, nil, 0, err
		}
		for _, id := range unlocked {
			delete(isLocked, id)
		}
	}

	if len(isLocked) == 0 {
		if w.fairness.skipped == nil {
			w.locks.note(nil)
		}
		return rows, nil, 0, nil
	}

	w.locks.note(errLocked)
	kept, held = holdBack(rows, func(row store.Row) bool { return isLocked[row.ID] })
	return kept, held, len(isLocked), nil
}

// setAside marks the rows that must not be sent, and returns those that can be.
func (w *worker) setAside(ctx context.Context, p *permit, rows []store.Row) ([]store.Row, error) {
	results := make(map[store.Result][]store.Row)
	rows = slices.DeleteFunc(rows, func(row store.Row) bool {
		result := p.topic.verdict(row)
		if result.Outcome != store.Pending {
			results[result] = append(results[result], row)
		}
		return result.Outcome != store.Pending || row.Omitted
	})
	if len(results) == 0 {
		return rows, nil
	}

	// An operator may have raised the limit and made a row pending again since the topic's last
	// check.
	current, err := w.cfg.Cluster.Inspect(ctx, w.topic)
	if err != nil {
		return nil, err
	}
	if current.BytesMax != p.topic.BytesMax {
		return nil, store.ErrChanged
	}
	return rows, w.mark(ctx, p, results, nil)
}

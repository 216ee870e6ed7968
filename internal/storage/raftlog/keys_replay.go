package raftlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// replayedRunRows is the number of rows at which a run of keys from the log is finished.
const replayedRunRows = 1 << 20

var errReplayed = errors.New("all keys were read")

// replayKeys writes runs with the keys at the wanted offsets, which ascend, from the keys frames of a
// log that is not open. It fails with ErrKeysNotInLog unless intact entries cover them.
func replayKeys(ctx context.Context, cfg Config, keys *prefix.Keys, frameRows KeyRows, wanted []OffsetRange) ([]prefix.File, error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	starts, err := NewSalvage(cfg).Starts()
	if err != nil {
		return nil, err
	}
	r := keyReplay{keys: keys, frameRows: frameRows, wanted: wanted}
	for _, s := range starts {
		if s.FirstOffset <= wanted[0].First {
			r.next = s.First
		}
	}
	if r.next > 0 {
		known, _ := cfg.State.Group(cfg.Identity.Group)
		_, err = seglog.Inspect(cfg.segments(), seglog.OpenOptions{
			RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, From: r.next,
			Visit: func(index seglog.Index, e seglog.Entry, h batch.Header) error {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				return r.visit(index, e, h)
			},
		})
	}
	switch {
	case errors.Is(err, errReplayed):
		return r.written, nil
	case err == nil:
		return nil, fmt.Errorf("%w: offsets %d to %d", ErrKeysNotInLog, r.wanted[0].First, r.wanted[0].Next-1)
	}
	return nil, err
}

// keyReplay is the state of replayKeys. Each run lies within one of the wanted ranges.
type keyReplay struct {
	keys      *prefix.Keys
	frameRows KeyRows
	wanted    []OffsetRange // those that are not complete
	next      seglog.Index
	frame     []byte // the previous entry, if that is a keys frame
	batchRows []keyindex.Row
	rows      []keyindex.Row // of the next run
	written   []prefix.File
}

// visit returns errReplayed once all wanted ranges are complete.
func (r *keyReplay) visit(index seglog.Index, e seglog.Entry, h batch.Header) error {
	if index != r.next { // the entry follows corruption
		return nil
	}
	r.next, r.batchRows = index+1, r.batchRows[:0]
	if e.Kind == seglog.KindBatch && len(r.frame) > 0 {
		r.batchRows = r.frameRows(r.batchRows, r.frame, h)
	}
	r.frame = r.frame[:0]
	if e.Kind == seglog.KindKeys {
		r.frame = append(r.frame, e.Data...)
	}
	if e.Kind != seglog.KindBatch {
		return nil
	}
	for ; len(r.wanted) > 0; r.wanted = r.wanted[1:] {
		wanted := r.wanted[0]
		for _, row := range r.batchRows {
			if wanted.First <= row.Offset && row.Offset < wanted.Next {
				r.rows = append(r.rows, row)
			}
		}
		complete := h.NextOffset() >= wanted.Next
		if !complete && len(r.rows) < replayedRunRows {
			return nil
		}
		if err := r.finishRun(); err != nil || !complete {
			return err
		}
	}
	return errReplayed
}

func (r *keyReplay) finishRun() error {
	if len(r.rows) == 0 {
		return nil
	}
	run, err := keyindex.WriteRun(r.keys, r.rows[0].Offset, r.rows[len(r.rows)-1].Offset+1, r.rows)
	if err == nil {
		r.rows, r.written = r.rows[:0], append(r.written, run.File)
	}
	return err
}

package keyindex

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// The functions in this file need no Index. Those that publish must not be used while one is open.

// ReadRun verifies a whole run, and passes its rows to visit in the order of fingerprints. visit
// may be nil. The rows that it got before an error are intact.
func ReadRun(run *prefix.Run, visit func(Row) error) error {
	f, err := openRun(run, nil)
	if err != nil {
		return err
	}
	defer f.close()
	c, err := newCursor(f)
	for ; err == nil && !c.done(); err = c.advance() {
		if visit == nil {
			continue
		}
		if err := visit(c.row().decode()); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	return verifyTags(f)
}

// verifyTags checks that the directory and the tags describe the rows.
func verifyTags(f *runFile) error {
	stream := window{file: f, ahead: streamBytes}
	rows, directory, highs, lows := stream, stream, stream, stream
	number := 0
	for bucket := range f.buckets {
		start, end, err := directory.bucket(bucket)
		if err != nil {
			return err
		}
		if start != number || bucket == f.buckets-1 && end != f.rows {
			return f.corruptf(f.directoryAt()+4*int64(bucket), "directory does not cover the rows")
		}
		for ; number < end; number++ {
			row, err := rows.row(number)
			if err != nil {
				return err
			}
			storedHigh, err := highs.read(f.highAt()+int64(number), 1)
			if err != nil {
				return err
			}
			storedLow, err := lows.read(f.lowAt()+int64(number), 1)
			if err != nil {
				return err
			}
			fp := row.fingerprint()
			if high, low := f.tag(fp); high != storedHigh[0] || low != storedLow[0] || fp.bucket(f.buckets) != bucket {
				return f.corruptf(int64(number)*rowSize, "row does not match its tag or bucket")
			}
		}
	}
	return nil
}

// WriteRun writes rows, which may be in any order, as a run of the offsets from first to below
// next. Of equal fingerprints it keeps the newest. It returns nil for no rows. The caller publishes
// and releases the run.
func WriteRun(keys *prefix.Keys, first, next batch.Offset, rows []Row) (*prefix.Run, error) {
	for i := range rows {
		if offset := rows[i].Offset; offset < first || offset >= next {
			return nil, fmt.Errorf("write key run: offset %d is outside [%d, %d)", offset, first, next)
		}
	}
	rows = sortRows(first, rows)
	w, err := newWriter(keys.NewWriter, nil, newLayout(first, next, len(rows), fullTagMask), false)
	if err != nil {
		return nil, err
	}
	defer w.close()
	if err := w.addAll(rows); err != nil {
		return nil, err
	}
	return w.finish()
}

// FilterRun is like WriteRun for those rows of a run whose offsets are from first to below next.
func FilterRun(keys *prefix.Keys, run *prefix.Run, first, next batch.Offset) (*prefix.Run, error) {
	f, err := openRun(run, nil)
	if err != nil {
		return nil, err
	}
	defer f.close()
	w, err := newWriter(keys.NewWriter, nil, newLayout(first, next, f.rows, f.tagMask), false)
	if err != nil {
		return nil, err
	}
	defer w.close()
	if err := copyRows(w, []*runFile{f}, f.rows, func() error { return nil }); err != nil {
		return nil, err
	}
	return w.finish()
}

// Cut atomically removes all rows at or above end, and lowers the end of the runs to it. It reads
// only a run that has offsets on both sides.
func Cut(keys *prefix.Keys, end batch.Offset) error {
	runs, keysEnd := keys.Hold()
	for _, r := range runs {
		defer r.Release()
	}
	if keysEnd <= end {
		return nil
	}
	change := prefix.KeyChange{End: end, Cut: true}
	for _, r := range runs {
		if r.Next <= end {
			continue
		}
		change.Remove = append(change.Remove, r.File)
		if r.First >= end {
			continue
		}
		rest, err := FilterRun(keys, r, r.First, end)
		if err != nil {
			return fmt.Errorf("cut key runs at offset %d: %w", end, err)
		}
		if rest != nil {
			defer rest.Release()
			change.Add = append(change.Add, rest)
		}
	}
	return keys.Publish(change)
}

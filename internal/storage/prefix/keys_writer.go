package prefix

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Gate keeps writes that can wait from taking the last free space. Its methods are called
// concurrently, and may do I/O.
type Gate interface {
	// BeginWrite reports whether bytes may be written. After true, EndWrite must follow.
	BeginWrite(bytes int64) bool
	EndWrite(bytes int64)
}

var errGateClosed = fmt.Errorf("the remaining space is kept for votes, metadata and deletion: %w", vfs.ErrNoSpace)

// RunWriter writes one key run, whose bytes are opaque to this package. After an error it has removed
// the file, and all calls fail. It is not safe for concurrent use.
type RunWriter struct {
	store *Store
	gate  Gate    // may be nil
	out   *output // nil before the first Write
	ended bool
}

// NewWriter starts a run that may take the last free space: a snapshot may wait for it, and the
// deletion of segments for that snapshot. It does not touch the disk. The caller must call Finish or
// Abort.
func (k *Keys) NewWriter() *RunWriter { return &RunWriter{store: k.store} }

// NewMergeWriter is NewWriter for a run that nothing waits for. A write that Config.Gate refuses fails
// as on a full disk.
func (k *Keys) NewMergeWriter() *RunWriter { return &RunWriter{store: k.store, gate: k.store.cfg.Gate} }

// Write implements io.Writer. It does not buffer.
func (w *RunWriter) Write(p []byte) (int, error) {
	if err := w.write(p); err != nil {
		return 0, w.fail(err)
	}
	return len(p), nil
}

func (w *RunWriter) write(p []byte) (err error) {
	if w.ended || w.store.closed.Load() {
		return fs.ErrClosed
	}
	if w.gate != nil {
		if !w.gate.BeginWrite(int64(len(p))) {
			return errGateClosed
		}
		defer w.gate.EndWrite(int64(len(p)))
	}
	if w.out == nil {
		if w.out, err = w.store.lockAndCreate(); err != nil {
			return err
		}
		w.out.step = writerSyncInterval
	}
	return w.out.write(p)
}

// Finish makes the run durable, with at least one row for the offsets in [first, next). The caller
// must release the result, whether or not it publishes it.
func (w *RunWriter) Finish(first, next batch.Offset, rows int64) (*Run, error) {
	if w.ended {
		return nil, w.fail(fs.ErrClosed)
	}
	if w.out == nil {
		return nil, w.fail(errors.New("run is empty"))
	}
	f := KeyRunFile(first, next, rows, w.out.size, w.out.sum())
	if !f.valid() {
		return nil, w.fail(fmt.Errorf("invalid run of %d rows and %d bytes for offsets %d to %d", rows, f.Bytes, first, next))
	}
	if err := w.out.keep(f, func() { w.store.forgetCorruption(f) }); err != nil {
		return nil, w.fail(err)
	}
	w.ended, w.out = true, nil
	return &Run{File: f, store: w.store}, nil
}

// Abort removes the file. It does nothing after Finish or an error.
func (w *RunWriter) Abort() { w.end(nil) }

func (w *RunWriter) end(cause error) {
	if w.out != nil {
		w.out.abort(cause)
	}
	w.ended, w.out = true, nil
}

func (w *RunWriter) fail(err error) error {
	w.end(err)
	return fmt.Errorf("write key run: %w", err)
}

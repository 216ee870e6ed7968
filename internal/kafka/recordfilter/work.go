package recordfilter

import (
	"context"
	"fmt"
)

const (
	// checkpointBytes is the work between two checks for the end of a search.
	checkpointBytes = 256 << 10
	// workBytesMax limits the work on one record to a few seconds. It is twice the largest record.
	workBytesMax = 256 << 20
)

var errTooMuchWork = fmt.Errorf("the conditions would read more than %d MiB of one record; use fewer", workBytesMax>>20)

// work counts the bytes that the conditions read of one record.
type work struct {
	ctx            context.Context
	checkpoint     func() error // replaces ctx, unless it is nil
	bytes, checked int
	stopped        error
}

// spend adds work, and reports whether to go on.
func (w *work) spend(bytes int) bool {
	w.bytes += bytes
	return w.bytes-w.checked < checkpointBytes || w.check()
}

func (w *work) check() bool {
	switch {
	case w.stopped != nil:
	case w.bytes > workBytesMax:
		w.stopped = errTooMuchWork
	case w.checkpoint != nil:
		w.stopped = w.checkpoint()
	default:
		w.stopped = w.ctx.Err()
	}
	if w.stopped == nil {
		w.checked = w.bytes
	}
	return w.stopped == nil
}

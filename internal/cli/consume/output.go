package consume

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const (
	// outputBytes is the size of the stdout buffer.
	outputBytes = 64 << 10

	// Readers such as head read everything in the pipe, use a few lines and exit. To keep them from
	// taking records that they never use, the first pacedRecords go into a watched pipe one at a
	// time. Pacing delays rebalances, so it ends after pacingMax.
	pacedRecords = 100
	pacingMax    = 3 * time.Second

	// No event reports an empty pipe, so it is polled at intervals within these limits.
	pipePollMin = 50 * time.Microsecond
	pipePollMax = 20 * time.Millisecond
)

// output buffers records for stdout and tracks how much of it the reader has taken. print and flush
// belong to one goroutine; taken and drain are safe for concurrent use.
type output struct {
	buffer *bufio.Writer
	pipe   cmdutil.PipeState // nil: whatever is written counts as taken
	now    func() time.Time

	records, bytes int64 // passed to print
	paced          time.Duration
	written        countingWriter

	mu       sync.Mutex
	takenMax int64 // highest result of taken, for when the unread count is unknown
}

func newOutput(w io.Writer, pipe cmdutil.PipeState, now func() time.Time) *output {
	o := &output{pipe: pipe, now: now, written: countingWriter{w: w}}
	size := outputBytes
	if pipe != nil {
		size = cmdutil.PipeWriteBytes
	}
	o.buffer = bufio.NewWriterSize(&o.written, size)
	return o
}

// abandonWrites makes a write to a full pipe fail with ErrWriteAbandoned once ctx has ended. It
// must be called before print.
func (o *output) abandonWrites(ctx context.Context, env cmdutil.Env) {
	if o.pipe != nil {
		o.buffer.Reset(env.PipeWriter(ctx, &o.written))
	}
}

// print writes the text of one record. ctx ends the pacing, but not a blocked write.
func (o *output) print(ctx context.Context, text []byte) error {
	if o.pacing() {
		if err := o.flush(); err != nil {
			return err
		}
		start := o.now()
		ctx, cancel := context.WithTimeout(ctx, pacingMax-o.paced)
		defer cancel()
		o.drain(ctx)
		o.paced += o.now().Sub(start)
	}
	if o.pipe != nil && len(text) > o.buffer.Available() { // keep the record in one write
		if err := o.flush(); err != nil {
			return err
		}
	}
	o.records++
	o.bytes += int64(len(text))
	_, err := o.buffer.Write(text)
	return printError(err)
}

// pacing reports whether the next record is written on its own.
func (o *output) pacing() bool {
	return o.pipe != nil && o.records <= pacedRecords && o.paced < pacingMax
}

func (o *output) flush() error { return printError(o.buffer.Flush()) }

// taken returns a lower limit for the bytes that the reader has taken, and whether it has closed
// the pipe.
func (o *output) taken() (bytes int64, closed bool) {
	// Loading the count first means that a concurrent write can only lower the result.
	written := o.written.bytes.Load()
	if o.pipe == nil {
		return written, false
	}
	unread, closed := o.pipe()

	o.mu.Lock()
	defer o.mu.Unlock()
	if !closed || !o.written.mayBeReset.Load() {
		o.takenMax = max(o.takenMax, written-unread)
	}
	return o.takenMax, closed
}

// drain waits until the reader has taken all written bytes or closed the pipe, or until ctx ends.
func (o *output) drain(ctx context.Context) {
	written := o.written.bytes.Load()
	for wait := pipePollMin; ; wait = delay.NextBackoff(wait, pipePollMin, pipePollMax) {
		if taken, closed := o.taken(); taken >= written || closed {
			return
		}
		if !delay.Sleep(ctx, wait) {
			return
		}
	}
}

// awaitReader is drain, but gives up and returns false if the reader takes nothing within
// firstReadMax.
func (o *output) awaitReader(ctx context.Context) bool {
	first, cancel := context.WithTimeout(ctx, firstReadMax)
	defer cancel()
	o.drain(first)
	if taken, _ := o.taken(); taken == 0 && first.Err() != nil && ctx.Err() == nil {
		return false
	}
	o.drain(ctx)
	return true
}

// countingWriter counts the bytes that w has accepted, including those of a partial write.
type countingWriter struct {
	w     io.Writer
	bytes atomic.Int64
	// mayBeReset is set during a write, and for good after one has failed with ECONNRESET. That error
	// is then the only sign that the reader has discarded bytes; see cmdutil.PipeState.
	mayBeReset atomic.Bool
}

// Write implements io.Writer.
func (c *countingWriter) Write(p []byte) (int, error) {
	wasReset := c.mayBeReset.Swap(true)
	n, err := c.w.Write(p)
	c.bytes.Add(int64(n))
	c.mayBeReset.Store(wasReset || errors.Is(err, syscall.ECONNRESET))
	return n, err
}

func printError(err error) error {
	if err != nil {
		return fmt.Errorf("print records: %w", err)
	}
	return nil
}

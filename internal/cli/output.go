package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
)

const (
	// outputBytes is the size of the stdout buffer.
	outputBytes = 64 << 10
	// pipeWriteBytes replaces outputBytes for a watched pipe. A blocked write counts as unread, so
	// small writes keep the commits close to a slow reader. On Linux, a pipe that is writable
	// takes this much at once, so an abandoned write cuts only a record that is larger.
	pipeWriteBytes = 4 << 10

	// Readers such as head read everything in the pipe, use a few lines and exit. To keep them from
	// taking records that they never use, the first pacedRecords go into a watched pipe one at a
	// time. Pacing delays rebalances, so it ends after pacingMax.
	pacedRecords = 100
	pacingMax    = 3 * time.Second

	// No event reports an empty pipe, so it is polled at intervals within these limits.
	pipePollMin = 50 * time.Microsecond
	pipePollMax = 20 * time.Millisecond
)

// PipeState returns how many bytes are unread in a pipe, and whether its reader has closed it. If
// the number is unknown, unread is math.MaxInt64. It must be safe for concurrent use.
type PipeState func() (unread int64, closed bool)

// output buffers records for stdout and tracks how much of it the reader has taken. print and flush
// belong to one goroutine; taken and drain are safe for concurrent use.
type output struct {
	buffer *bufio.Writer
	pipe   PipeState // nil: whatever is written counts as taken
	now    func() time.Time

	records, bytes int64 // passed to print
	paced          time.Duration
	written        countingWriter

	mu       sync.Mutex
	takenMax int64 // highest result of taken, for when the unread count is unknown
}

func newOutput(w io.Writer, pipe PipeState, now func() time.Time) *output {
	o := &output{pipe: pipe, now: now, written: countingWriter{w: w}}
	size := outputBytes
	if pipe != nil {
		size = pipeWriteBytes
	}
	o.buffer = bufio.NewWriterSize(&o.written, size)
	return o
}

// abandonWrites makes a write to a full pipe fail with errWriteAbandoned once ctx has ended. It
// must be called before print. writable is Env.OutWritable.
func (o *output) abandonWrites(ctx context.Context, writable func(time.Duration) bool) {
	if o.pipe != nil {
		o.buffer.Reset(pipeWriter{ctx, &o.written, writable})
	}
}

// print writes the text of one record. ctx ends the pacing, but not a blocked write.
func (o *output) print(ctx context.Context, text []byte) error {
	if o.pipe != nil && o.records <= pacedRecords && o.paced < pacingMax {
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
	o.takenMax = max(o.takenMax, written-unread)
	return o.takenMax, closed
}

// drain waits until the reader has taken all written bytes or closed the pipe, or until ctx ends.
func (o *output) drain(ctx context.Context) {
	written := o.written.bytes.Load()
	for wait := pipePollMin; ; wait = min(2*wait, pipePollMax) {
		if taken, closed := o.taken(); taken >= written || closed {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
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
}

// Write implements io.Writer.
func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.bytes.Add(int64(n))
	return n, err
}

var errWriteAbandoned = errors.New("the reader did not take the output in time")

// pipeWriter writes only when the pipe has room, so that ctx can end the wait for a stalled reader.
type pipeWriter struct {
	ctx      context.Context
	w        io.Writer
	writable func(time.Duration) bool
}

// Write implements io.Writer.
func (p pipeWriter) Write(text []byte) (written int, err error) {
	for written < len(text) && err == nil {
		if p.writable(adminclient.RetryInterval) {
			var n int
			n, err = p.w.Write(text[written:min(written+pipeWriteBytes, len(text))])
			written += n
		} else if p.ctx.Err() != nil {
			err = errWriteAbandoned
		}
	}
	return written, err
}

func printError(err error) error {
	if err != nil {
		return fmt.Errorf("print records: %w", err)
	}
	return nil
}

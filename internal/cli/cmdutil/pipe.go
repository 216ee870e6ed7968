package cmdutil

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// PipeState returns how many bytes are unread in a pipe, and whether its reader has closed it. If
// the number is unknown, unread is math.MaxInt64. It must be safe for concurrent use.
type PipeState func() (unread int64, closed bool)

// unknownUnread is what a PipeState returns if the number of unread bytes is unknown.
const unknownUnread = math.MaxInt64

// watchPipe returns the state of the pipe that f writes to, or nil if f is not a pipe.
func watchPipe(f *os.File) PipeState {
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return nil
	}
	fd := int(f.Fd())
	return func() (unread int64, closed bool) { return pipeState(fd) }
}

// stdoutWritable implements Env.outWritable. It also returns true if the write would fail.
func stdoutWritable(timeout time.Duration) bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(unix.Stdout), Events: unix.POLLOUT}}, int(timeout.Milliseconds()))
	return ready != 0 && err != unix.EINTR
}

// readerClosed reports whether the pipe that fd writes to has no reader.
func readerClosed(fd int) bool {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
	for {
		if _, err := unix.Poll(fds, 0); err != unix.EINTR {
			return fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
		}
	}
}

// ErrWriteAbandoned means that a PipeWriter gave up on a full pipe.
var ErrWriteAbandoned = errors.New("the reader did not take the output in time")

// PipeWriteBytes is the size of a write to a watched pipe. A blocked write counts as unread, so
// small writes keep a consumer's commits close to a slow reader. On Linux, a pipe that is writable
// takes this much at once, so an abandoned write cuts only a record that is larger.
const PipeWriteBytes = 4 << 10

// PipeWriter wraps w, which must write to the pipe Out. It writes only when the pipe has room, so
// that ctx can end the wait for a stalled reader, with ErrWriteAbandoned.
func (e Env) PipeWriter(ctx context.Context, w io.Writer) io.Writer {
	return pipeWriter{ctx, w, e.outWritable}
}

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
			n, err = p.w.Write(text[written:min(written+PipeWriteBytes, len(text))])
			written += n
		} else if p.ctx.Err() != nil {
			err = ErrWriteAbandoned
		}
	}
	return written, err
}

// blockBytes is the size of one read from the input.
const blockBytes = 64 << 10

// ReadBlocks calls visit for every block until EOF, a read or visit error, or the end of ctx, whose
// cause it then returns. A block is valid only during the call. Data that was read before ctx ended
// is still visited.
//
// A read from a terminal or pipe cannot be canceled, so another goroutine reads, one block ahead.
// That goroutine outlives the call until its pending read returns.
func ReadBlocks(ctx context.Context, r io.Reader, visit func([]byte) error) error {
	type block struct {
		data []byte
		err  error
	}
	buffers, blocks := make(chan []byte, 1), make(chan block, 1) // at most one read is pending
	defer close(buffers)
	go func() {
		for buffer := range buffers {
			n, err := r.Read(buffer)
			blocks <- block{buffer[:n], err}
		}
	}()
	buffers <- make([]byte, blockBytes)
	next := make([]byte, blockBytes)
	for {
		var b block
		select {
		case b = <-blocks:
		case <-ctx.Done():
			select {
			case b = <-blocks:
			default:
			}
			if b.err == nil {
				b.err = context.Cause(ctx)
			}
		}
		if b.err == nil {
			buffers <- next // read ahead during the visit
		}
		if err := visit(b.data); err != nil {
			return err
		}
		if b.err != nil {
			if errors.Is(b.err, io.EOF) {
				return nil
			}
			return b.err
		}
		next = b.data[:cap(b.data)]
	}
}

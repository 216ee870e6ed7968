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

// PipeState returns an upper limit for the bytes that are unread in a pipe, socket or terminal, and
// whether its reader has closed it. unread is 0 once all is read, and math.MaxInt64 if the number is
// unknown. It must be safe for concurrent use.
//
// A socket reports only once that its reader has discarded data. So after a write has failed with
// ECONNRESET, unread has no meaning.
type PipeState func() (unread int64, closed bool)

// unknownUnread is what a PipeState returns if the number of unread bytes is unknown.
const unknownUnread = math.MaxInt64

// watchOutput returns Env.OutPipe and Env.OutReceiptOnly for f.
func watchOutput(f *os.File) (state PipeState, receiptOnly bool) {
	info, err := f.Stat()
	if err != nil {
		return nil, false
	}

	switch fd := int(f.Fd()); {
	case info.Mode()&os.ModeNamedPipe != 0:
		return func() (int64, bool) { return pipeState(fd) }, false
	case info.Mode()&os.ModeSocket != 0:
		return watchSocket(fd)
	case isTerminal(f):
		return func() (int64, bool) { return queueState(fd) }, false
	}
	return nil, false
}

// queueState implements PipeState with the output queue of a terminal, or on Linux of a TCP socket.
// A pseudo-terminal on Linux has no such queue, so what it has accepted counts as read.
func queueState(fd int) (unread int64, closed bool) {
	// A hang-up can empty the queue, so it is checked afterward.
	queued, err := unix.IoctlGetInt(fd, unix.TIOCOUTQ)
	if closed = readerClosed(fd); closed || err != nil {
		return unknownUnread, closed
	}
	return int64(queued), false
}

// writable implements Env.outWritable. It also returns true if the write would fail.
func writable(fd int, timeout time.Duration) bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, int(timeout.Milliseconds()))
	return ready != 0 && err != unix.EINTR
}

// readerClosed reports whether what is written to fd has no reader.
func readerClosed(fd int) bool { return pollEvents(fd)&(unix.POLLERR|unix.POLLHUP) != 0 }

// pollEvents returns the events of poll(2) that are pending on an output.
func pollEvents(fd int) int16 {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
	for {
		if _, err := unix.Poll(fds, 0); err != unix.EINTR {
			return fds[0].Revents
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

// blockBytes is the size of one read from the input. Each block wakes a goroutine, which for smaller
// ones takes more CPU time than the read.
const blockBytes = 256 << 10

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

package command

import (
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/cli"
)

// unknownUnread is what a cli.PipeState returns if the number of unread bytes is unknown.
const unknownUnread = math.MaxInt64

// watchPipe returns the state of the pipe that f writes to, or nil if f is not a pipe.
func watchPipe(f *os.File) cli.PipeState {
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return nil
	}
	fd := int(f.Fd())
	return func() (unread int64, closed bool) { return pipeState(fd) }
}

// stdoutWritable implements cli.Env.OutWritable. It also returns true if the write would fail.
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

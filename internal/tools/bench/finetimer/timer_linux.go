package finetimer

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Timer sleeps with a precision of microseconds. On Linux the runtime waits for its timers in
// epoll_wait, whose unit is a millisecond, which is more than a produce takes. A timerfd wakes the
// same epoll_wait on time, and needs neither a thread of its own nor spinning.
type Timer struct {
	file *os.File
	conn syscall.RawConn
	stop func() bool
}

// New returns a timer for one goroutine. Its sleeps fail once ctx has ended.
func New(ctx context.Context) (*Timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create timer: %w", err)
	}
	t := &Timer{file: os.NewFile(uintptr(fd), "timer")}
	if t.conn, err = t.file.SyscallConn(); err != nil {
		_ = t.file.Close()
		return nil, fmt.Errorf("create timer: %w", err)
	}
	t.stop = context.AfterFunc(ctx, func() { _ = t.file.SetReadDeadline(time.Now()) })
	return t, nil
}

// SleepUntil returns at the given time, or at once if that has passed.
func (t *Timer) SleepUntil(at time.Time) error {
	var setErr error
	// Setting the timer also clears its last expiry, so the file is never read.
	err := t.conn.Read(func(fd uintptr) (done bool) {
		left := time.Until(at)
		if left <= 0 {
			return true
		}
		setErr = unix.TimerfdSettime(int(fd), 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil)
		return setErr != nil
	})
	if err != nil {
		return err
	}
	return setErr
}

// Close releases the timer.
func (t *Timer) Close() {
	t.stop()
	_ = t.file.Close()
}

package brokerproc

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// AwaitStopped waits until all threads of a child process have stopped or the process has exited.
// One thread handles SIGSTOP, and the others keep running until that thread is scheduled.
func AwaitStopped(pid int) error {
	for {
		err := unix.Waitid(unix.P_PID, pid, &unix.Siginfo{}, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
		switch err {
		case nil:
			return nil
		case unix.EINTR:
		default:
			return fmt.Errorf("wait for process to stop: %w", err)
		}
	}
}

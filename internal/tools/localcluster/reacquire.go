package localcluster

import (
	"errors"
	"time"
)

// reacquireTimeout limits the wait for a port or lock that a node's previous process has released.
const reacquireTimeout = 2 * time.Second

// reacquire calls acquire until its error is not busy, or for reacquireTimeout. A closed listener
// or lock can outlive its node: a child that any goroutine forks holds all descriptors until its
// exec.
func reacquire[T any](busy error, acquire func() (T, error)) (T, error) {
	for start := time.Now(); ; time.Sleep(pollMax) {
		resource, err := acquire()
		if !errors.Is(err, busy) || time.Since(start) > reacquireTimeout {
			return resource, err
		}
	}
}

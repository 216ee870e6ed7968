//go:build !linux

package bench

import (
	"errors"
	"syscall"
	"time"
)

// SampleProcess fails, because it needs Linux.
func SampleProcess(int) (Sample, error) {
	return Sample{}, errors.New("other processes can be measured only on Linux")
}

func sampleSelf() (Sample, error) {
	var u syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return Sample{CPU: time.Duration(u.Utime.Nano() + u.Stime.Nano())}, err
}

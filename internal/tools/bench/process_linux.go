package bench

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// SampleProcess measures a local process. It fails if the process has exited.
func SampleProcess(pid int) (Sample, error) {
	var size, resident int64
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err == nil {
		_, err = fmt.Sscan(string(statm), &size, &resident)
	}
	if err != nil || size == 0 { // a zombie has no memory
		return Sample{}, fmt.Errorf("process %d is not running on this machine", pid)
	}
	// This is the clock that clock_getcpuclockid(3) returns. /proc counts only in steps of 10 ms.
	const schedulerClock = 2
	var cpu unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &cpu); err != nil {
		return Sample{}, fmt.Errorf("get CPU time of process %d: %w", pid, err)
	}
	return Sample{CPU: time.Duration(cpu.Nano()), RSSBytes: resident * int64(os.Getpagesize())}, nil
}

func sampleSelf() (Sample, error) { return SampleProcess(os.Getpid()) }

//go:build linux

package main

import (
	"fmt"
	"os"
	"time"
)

// cpuTicks is the time of all CPUs since the machine started. The stolen part is the time in which
// a VM had work, but its host ran something else.
type cpuTicks struct{ total, idle, stolen int64 }

func readCPUTicks() (cpuTicks, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return cpuTicks{}, err
	}
	return parseCPUTicks(string(stat))
}

func parseCPUTicks(stat string) (cpuTicks, error) {
	var user, nice, system, idle, ioWait, irq, softIRQ, stolen int64
	if _, err := fmt.Sscanf(stat, "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &ioWait, &irq, &softIRQ, &stolen); err != nil {
		return cpuTicks{}, fmt.Errorf("parse /proc/stat: %w", err)
	}
	return cpuTicks{total: user + nice + system + idle + ioWait + irq + softIRQ + stolen, idle: idle + ioWait, stolen: stolen}, nil
}

// stolenPercent returns the fraction of the time since an earlier reading that the host has taken.
func (t cpuTicks) stolenPercent(earlier cpuTicks) int {
	return int(100 * (t.stolen - earlier.stolen) / max(t.total-earlier.total, 1))
}

// busyPercent returns the fraction of the time since an earlier reading that the CPUs were not idle.
// It does not use the total, because Linux measures only idle time exactly. It samples the other
// times at its timer tick, with which a load at a fixed rate can coincide.
func (t cpuTicks) busyPercent(earlier cpuTicks, elapsed time.Duration, cpus int) float64 {
	const tick = 10 * time.Millisecond
	idle := time.Duration(t.idle-earlier.idle) * tick
	return 100 * max(1-idle.Seconds()/elapsed.Seconds()/float64(cpus), 0)
}

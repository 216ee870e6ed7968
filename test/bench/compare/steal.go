//go:build linux

package main

import (
	"fmt"
	"os"
)

// cpuTicks is the time of all CPUs since the machine started. The stolen part is the time in which
// a VM had work, but its host ran something else.
type cpuTicks struct{ total, stolen int64 }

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
	return cpuTicks{total: user + nice + system + idle + ioWait + irq + softIRQ + stolen, stolen: stolen}, nil
}

// stolenPercent returns the fraction of the time since an earlier reading that the host has taken.
func (t cpuTicks) stolenPercent(earlier cpuTicks) int {
	return int(100 * (t.stolen - earlier.stolen) / max(t.total-earlier.total, 1))
}

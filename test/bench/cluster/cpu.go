package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"
)

// usage is processor time: that of all nodes, and that of this process, which is the producers'.
type usage struct{ brokers, producers time.Duration }

// usage returns what has been used up to now; a node that is away does not count.
func (p *benchmark) usage(down int) (u usage, err error) {
	for node := range nodes {
		if node == down {
			continue
		}
		used, err := processTime(p.nodes.Node(node).PID())
		if err != nil {
			return u, err
		}
		u.brokers += used
	}
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
		return u, fmt.Errorf("ask for the processor time: %w", err)
	}
	u.producers = time.Duration(own.Utime.Nano() + own.Stime.Nano())
	return u, nil
}

// clockTick is the unit of the times in /proc: Linux has 100 of them a second on all machines that Go runs on.
const clockTick = 10 * time.Millisecond

// processTime is the processor time of a running process, in user and kernel mode.
func processTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("ask for the processor time of a node: %w", err)
	}
	const user, system = 11, 12 // counted from behind the name, which may hold anything
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= system {
		return 0, fmt.Errorf("/proc/%d/stat has %d fields", pid, len(fields))
	}
	var ticks int
	for _, field := range [][]byte{fields[user], fields[system]} {
		n, err := strconv.Atoi(string(field))
		if err != nil {
			return 0, fmt.Errorf("/proc/%d/stat: %w", pid, err)
		}
		ticks += n
	}
	return time.Duration(ticks) * clockTick, nil
}

package main

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"
)

// usage is the CPU time of all nodes and of this process, which runs the producers.
type usage struct{ brokers, producers time.Duration }

// usage returns the CPU time used so far, excluding the node that is down.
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
		return u, fmt.Errorf("get CPU time: %w", err)
	}
	u.producers = time.Duration(own.Utime.Nano() + own.Stime.Nano())
	return u, nil
}

// clockTick is the unit of the times in /proc. USER_HZ is 100 on every Linux platform that Go
// supports.
const clockTick = 10 * time.Millisecond

// processTime returns the user and system CPU time of a running process.
func processTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, fmt.Errorf("get CPU time of a node: %w", err)
	}
	// field indexes after the process name, which may contain any character
	const user, system = 11, 12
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

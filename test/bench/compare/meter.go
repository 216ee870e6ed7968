//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// meter measures what the brokers of an endpoint use.
type meter struct {
	endpoint
	// compilerTime, if not nil, returns the part of their CPU time so far that a JIT compiler took.
	compilerTime func() (time.Duration, error)
}

// usage is what the brokers used in a period, or, from meter.read, so far.
type usage struct {
	processes, compilers time.Duration
	kernelThreads        map[string]time.Duration // by process ID
	diskReadBytes        int64
	peakBytes            int64 // the sum of the processes' highest resident memory
}

// during returns what the brokers use while f runs.
func (m meter) during(f func() error) (usage, error) {
	for _, pid := range m.pids {
		const resetPeak = "5"
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0o200); err != nil {
			return usage{}, err
		}
	}
	before, err := m.read()
	if err != nil {
		return usage{}, err
	}
	if err := f(); err != nil {
		return usage{}, err
	}
	after, err := m.read()
	return after.since(before), err
}

var readBytesLine = regexp.MustCompile(`(?m)^read_bytes: (\d+)$`)

func (m meter) read() (u usage, err error) {
	if u.processes, err = cpuTime(m.pids); err != nil {
		return u, err
	}
	if m.compilerTime != nil {
		if u.compilers, err = m.compilerTime(); err != nil {
			return u, err
		}
	}
	u.kernelThreads = kernelThreadTimes()

	for _, pid := range m.pids {
		_, peak, memoryErr := brokerproc.ProcessMemory(pid)
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if err := errors.Join(err, memoryErr); err != nil {
			return u, err
		}
		u.peakBytes += peak
		if match := readBytesLine.FindSubmatch(counters); match != nil {
			bytes, _ := strconv.ParseInt(string(match[1]), 10, 64) // it has only digits
			u.diskReadBytes += bytes
		}
	}
	return u, nil
}

// kernelThreadTimes returns the CPU time of each kernel thread, by its process ID. These threads do
// writeback, journal commits, the completion of writes and memory reclaim for the whole machine.
// The result is empty in a container, which cannot see them.
func kernelThreadTimes() map[string]time.Duration {
	times := make(map[string]time.Duration)
	if name, _ := os.ReadFile("/proc/2/comm"); string(name) != "kthreadd\n" {
		return times
	}
	children, _ := os.ReadFile("/proc/2/task/2/children") // missing without CONFIG_PROC_CHILDREN
	for pid := range strings.FieldsSeq(string(children)) {
		var used time.Duration
		stat, _ := os.ReadFile("/proc/" + pid + "/schedstat") // the thread may have ended
		if _, err := fmt.Sscan(string(stat), &used); err == nil {
			times[pid] = used
		}
	}
	return times
}

// since returns the usage after an earlier reading. A kernel thread that has ended meanwhile counts
// as idle, since the kernel ends only workers that have been idle for minutes.
func (u usage) since(earlier usage) usage {
	threads := make(map[string]time.Duration)
	for pid, used := range u.kernelThreads {
		threads[pid] = max(used-earlier.kernelThreads[pid], 0)
	}
	return usage{
		processes: u.processes - earlier.processes, compilers: u.compilers - earlier.compilers, kernelThreads: threads,
		diskReadBytes: u.diskReadBytes - earlier.diskReadBytes, peakBytes: u.peakBytes,
	}
}

// per returns the measures of a run that has moved the given number of records. It has no totalCPU
// if the kernel's threads are not visible.
func (u usage) per(records int64) sample {
	perRecord := func(d time.Duration) float64 { return micros(d) / float64(records) }
	got := sample{
		cpuPerRecord: perRecord(u.processes - u.compilers), peakResident: mebibytes(u.peakBytes), diskRead: mebibytes(u.diskReadBytes),
	}
	if u.compilers > 0 {
		got[compilerCPU] = perRecord(u.compilers)
	}
	if len(u.kernelThreads) > 0 {
		total := u.processes - u.compilers
		for _, used := range u.kernelThreads {
			total += used
		}
		got[totalCPU] = perRecord(total)
	}
	return got
}

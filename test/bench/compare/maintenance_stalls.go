//go:build linux

package main

import (
	"os"
	"slices"
	"strconv"
	"strings"
)

// This file finds host stalls, in which a VM's disk waits for its host to take back memory.
//
// With free page reporting, Linux tells the host every two seconds which memory has become free, such
// as the cache of a deleted file. A host may complete no disk request while it handles a report.
// Those stalls would hide what a broker itself causes, so the rows also have a p99 without them.

// readMemoryReports returns how many reports of free memory the host has completed. That is always 0
// on a machine that sends none.
func readMemoryReports() (int64, error) {
	interrupts, err := os.ReadFile("/proc/interrupts")
	return parseMemoryReports(string(interrupts)), err
}

func parseMemoryReports(interrupts string) (total int64) {
	for line := range strings.Lines(interrupts) {
		if !strings.HasSuffix(strings.TrimSpace(line), "-reporting_vq") {
			continue
		}

		// The interrupt's number is followed by a count for each CPU, and then by its description.
		for _, field := range strings.Fields(line)[1:] {
			count, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				break
			}
			total += count
		}
	}
	return total
}

// outsideHostStalls returns the timings that were not due during a host stall. A stall ends with
// the first bare sync after a report. It begins bareSyncInterval before the end of the previous sync,
// to include the payments that were in flight then. Only the due time decides, because a test for
// overlap would drop slow payments more often than fast ones.
func outsideHostStalls(timings, syncs []timing) []timing {
	kept := slices.Clone(timings)
	for i := 1; i < len(syncs); i++ {
		if syncs[i].memoryReports == syncs[i-1].memoryReports {
			continue
		}

		from, until := syncs[i-1].done().Add(-bareSyncInterval), syncs[i].done()
		kept = slices.DeleteFunc(kept, func(t timing) bool { return t.dueIn(from, until) })
	}
	return kept
}

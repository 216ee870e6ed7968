//go:build integration

package nodesim

import (
	"fmt"
	"math"
	"path"
	"runtime"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const (
	memoryGrows rule = "memory grows with the cluster's history"
	diskGrows   rule = "the data directory grows with the cluster's history"
	startGrows  rule = "the work of a start grows with the cluster's history"
)

const (
	// baselineMonths is how long the cluster gets to reach its steady state.
	baselineMonths = 3
	// heapSampleBytes is the runtime.MemProfileRate at which liveHeap is right to about 2 %.
	heapSampleBytes = 4096
	// stateFileBytes is the size below which a state file is never rewritten.
	stateFileBytes = 1 << 20
)

// The indexes of resources.
const (
	heapKiB = iota
	goroutineCount
	fileCount
	diskKiB
	startObjects
	startKiB
)

// resources has each one's name, and by how many percent it may exceed its peak in the baseline. That
// covers the phases of the weekly segments, and two things that grow up to a fixed limit: the names of
// deleted topics in the metadata, and the state file that a start reads.
var resources = [...]struct {
	name      string
	tolerance int64
	rule      rule
}{
	heapKiB:        {"KiB of heap", 20, memoryGrows},
	goroutineCount: {"goroutines", 10, memoryGrows},
	fileCount:      {"files", 20, diskGrows},
	diskKiB:        {"KiB on disk", 30, diskGrows},
	startObjects:   {"allocations by a start", 25, startGrows},
	startKiB:       {"KiB allocated by a start", 60, startGrows},
}

// footprint has the amount of each of the resources.
type footprint [len(resources)]int64

func (f footprint) String() string {
	var amounts []string
	for i, r := range resources {
		amounts = append(amounts, fmt.Sprint(f[i], " ", r.name))
	}
	return strings.Join(amounts, ", ")
}

// measure returns the footprint of the idle cluster. It restarts all nodes but the veteran.
func (y *years) measure() (f footprint) {
	// Some housekeeping runs once a minute, and has no setting.
	pause(time.Minute)
	for _, m := range y.machines {
		count, bytes := diskUsage(m.disk, dataDir)
		f[fileCount] += count
		f[diskKiB] += bytes >> 10
	}

	y.stop(1)
	y.stop(2)
	y.forgetHistory()
	pause(time.Second)
	f[heapKiB] = liveHeap() >> 10
	f[goroutineCount] = int64(runtime.NumGoroutine())

	// Allocations stand for the work of a start, because they do not depend on the machine's load.
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	y.startAll(1, 2)
	pause(5 * time.Second) // the coordinators load their partitions
	runtime.ReadMemStats(&after)
	f[startObjects] = int64(after.Mallocs - before.Mallocs)
	f[startKiB] = int64(after.TotalAlloc-before.TotalAlloc) >> 10
	return f
}

// forgetHistory drops what the test itself has collected, unless a failure needs it.
func (y *years) forgetHistory() {
	if y.failed() {
		return
	}
	y.record(func(h *history) { h.starts, h.notes = nil, nil })
	y.logs.Reset()
}

// liveHeap estimates the bytes on the heap from its profile, without those of the in-memory disks.
func liveHeap() (bytes int64) {
	// One cycle empties the pools, and the profile lags by two.
	for range 3 {
		runtime.GC()
	}

	var records []runtime.MemProfileRecord
	count, complete := runtime.MemProfile(nil, false)
	for !complete {
		records = make([]runtime.MemProfileRecord, count+100)
		count, complete = runtime.MemProfile(records, false)
	}

	for _, r := range records[:count] {
		if !isInMemfs(r.Stack()) {
			size := float64(r.InUseBytes()) / float64(r.InUseObjects())
			sampled := 1 - math.Exp(-size/heapSampleBytes)
			bytes += int64(float64(r.InUseBytes()) / sampled)
		}
	}
	return bytes
}

func isInMemfs(stack []uintptr) bool {
	for frames, more := runtime.CallersFrames(stack), true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); strings.Contains(frame.Function, "/memfs.") {
			return true
		}
	}
	return false
}

// diskUsage returns the number of files and directories at or below name, and their size.
func diskUsage(disk *memfs.FS, name string) (count, bytes int64) {
	children, err := disk.List(name)
	if err != nil {
		return 1, fileSize(disk, name)
	}

	for _, child := range children {
		files, size := diskUsage(disk, path.Join(name, child))
		count += files
		bytes += size
	}
	return count + 1, bytes
}

// fileSize returns 0 for a file that was just removed. Of a state file, it counts only what a
// rewrite should have removed.
func fileSize(disk *memfs.FS, name string) int64 {
	file, err := disk.Open(name)
	if err != nil {
		return 0
	}
	defer file.Close()

	size, _ := file.Size() // it cannot fail in memory
	if strings.HasPrefix(path.Base(name), "state-") {
		return max(size-stateFileBytes, 0)
	}
	return size
}

// checkFootprint compares the last month with the baseline.
func (y *years) checkFootprint(months []footprint) {
	if len(months) <= baselineMonths {
		return
	}

	for i, r := range resources {
		var peak int64
		for _, f := range months[:baselineMonths] {
			peak = max(peak, f[i])
		}
		if now := months[len(months)-1][i]; now > peak+peak*r.tolerance/100 {
			y.violate(r.rule, "%d %s in month %d, but at most %d in the first %d months",
				now, r.name, len(months), peak, baselineMonths)
		}
	}
}

package apachekafka

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// CompilerTime returns the CPU time that the compiler threads of all nodes have used. A JVM that
// has run for days no longer needs that time. It works only on Linux, and while all nodes run.
func (c *Cluster) CompilerTime() (total time.Duration, err error) {
	for i, pid := range c.pids() {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		if err != nil {
			return 0, err
		}
		found := false
		for _, thread := range threads {
			// Linux truncates "C2 CompilerThread0". Another thread may have ended meanwhile.
			if name, _ := os.ReadFile(filepath.Join(thread, "comm")); !strings.Contains(string(name), " CompilerThre") {
				continue
			}
			var used time.Duration
			stat, err := os.ReadFile(filepath.Join(thread, "schedstat"))
			if err == nil {
				_, err = fmt.Sscan(string(stat), &used)
			}
			if err != nil {
				return 0, fmt.Errorf("get CPU time of a compiler thread of node %d: %w", i+1, err)
			}
			total, found = total+used, found || used > 0
		}
		if !found {
			return 0, fmt.Errorf("node %d has no compiler thread with CPU time in /proc", i+1)
		}
	}
	return total, nil
}

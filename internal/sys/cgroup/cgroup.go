// Package cgroup reads the memory limit that a container runtime or systemd has set for the process.
package cgroup

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// unlimited is below the number by which cgroup v1 says "no limit", which depends on the page size.
const unlimited = 1 << 62

// MemoryLimit returns the lowest memory limit, in bytes, of the process's cgroup and its ancestors.
// It returns 0 if it finds none, as on a system without cgroups. root is the root directory.
func MemoryLimit(root fs.FS) int64 {
	limit := int64(unlimited)
	lower := func(dir, file, key string) {
		for _, line := range readLines(root, path.Join(dir, file)) {
			if n, err := strconv.ParseInt(strings.TrimPrefix(line, key), 10, 64); err == nil {
				limit = min(limit, n)
			}
		}
	}
	own, v1 := ownCgroup(root)
	for _, line := range readLines(root, "/proc/self/mountinfo") {
		// ID PARENT DEVICE CGROUP MOUNTPOINT OPTIONS... - TYPE SOURCE OPTIONS
		before, after, _ := strings.Cut(line, " - ")
		mount, system := strings.Split(before, " "), strings.Split(after, " ")
		if len(mount) < 5 || len(system) < 3 {
			continue
		}
		// A container's mount shows only a subtree of the hierarchy.
		below, inside := strings.CutPrefix(own+"/", strings.TrimSuffix(unescape(mount[3]), "/")+"/")
		switch top := unescape(mount[4]); {
		case !inside || strings.HasPrefix(below, "../"):
		case v1 && system[0] == "cgroup" && hasMemory(system[2]):
			lower(path.Join(top, below), "memory.limit_in_bytes", "")
			lower(path.Join(top, below), "memory.stat", "hierarchical_memory_limit ")
		case !v1 && system[0] == "cgroup2":
			for name := range strings.SplitSeq("/"+below, "/") {
				top = path.Join(top, name)
				lower(top, "memory.max", "")
				lower(top, "memory.high", "") // above it, the kernel stalls the process
			}
		}
	}
	if limit == unlimited {
		return 0
	}
	return limit
}

// ownCgroup returns the path of the process's memory cgroup, and whether that is in cgroup v1.
func ownCgroup(root fs.FS) (own string, v1 bool) {
	for _, line := range readLines(root, "/proc/self/cgroup") {
		switch fields := strings.SplitN(line, ":", 3); { // ID:CONTROLLERS:PATH
		case len(fields) < 3:
		case hasMemory(fields[1]):
			return fields[2], true
		case fields[1] == "":
			own = fields[2]
		}
	}
	return own, false
}

func hasMemory(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }

// unescape decodes a path of mountinfo. The names of systemd's units often have backslashes.
func unescape(name string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`).Replace(name)
}

// readLines treats an unreadable file as empty, since each system has only some of the files.
func readLines(root fs.FS, name string) []string {
	content, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
	return strings.Split(string(content), "\n")
}

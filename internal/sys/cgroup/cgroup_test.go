package cgroup

import (
	"testing"
	"testing/fstest"
)

func TestMemoryLimit(t *testing.T) {
	const (
		v2     = "30 23 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
		hybrid = v2 + "37 36 0:33 / /cpu rw - cgroup cgroup rw,cpu\n40 36 0:36 / /mem rw - cgroup cgroup rw,memory\n"
		none   = "9223372036854771712"
	)
	type files = map[string]string
	for _, c := range []struct {
		name, own, mounts string
		files             files
		want              int64
	}{
		{"no cgroups", "", "", nil, 0},
		{"v2 without a limit", "0::/a", v2, files{"cg/a/memory.max": "max", "cg/b/memory.max": "100"}, 0},
		{"v2 in a namespace", "0::/", v2, files{"cg/memory.max": "100", "cg/memory.high": "max"}, 100},
		{"v2 outside its namespace", "0::/../a", v2, files{"cg/memory.max": "100"}, 0},
		{"v2 with a lower ancestor", "0::/a/b/c", v2, files{"cg/a/memory.max": "100", "cg/a/b/c/memory.max": "200"}, 100},
		{"v2 with MemoryHigh", "0::/a:b", v2, files{"cg/a:b/memory.max": "200", "cg/a:b/memory.high": "100"}, 100},
		{"v1 without a limit", "4:memory:/a\n0::/", hybrid, files{"mem/a/memory.limit_in_bytes": none}, 0},
		{"v1 with a lower ancestor", "0::/\n4:memory:/a/b\n1:cpu:/", hybrid, files{
			"mem/a/b/memory.limit_in_bytes": none, "mem/a/b/memory.stat": "rss 5\nhierarchical_memory_limit 100\nhierarchical_memsw_limit 7",
		}, 100},
		{"v1 mounted from a subtree", `4:cpu,memory:/a\x2db/c`, `40 36 0:36 /a\134x2db/c /mem ro - cgroup cgroup rw,cpu,memory`,
			files{"mem/memory.limit_in_bytes": "100"}, 100},
		{"v1 mounted from another subtree", "4:memory:/ab", "40 36 0:36 /a /mem ro - cgroup cgroup rw,memory",
			files{"mem/memory.limit_in_bytes": "100", "mem/b/memory.limit_in_bytes": "100"}, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.own + "\n")}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for name, content := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(content + "\n")}
		}
		if got := MemoryLimit(root); got != c.want {
			t.Errorf("%s: limit = %d, want %d", c.name, got, c.want)
		}
	}
}

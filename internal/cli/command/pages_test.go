package command

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// clusterSize describes a fake cluster: groups that each have a commit in one topic, topics that
// all have commits of one more group, and one wide topic.
type clusterSize struct {
	groups, topics, partitionsPerTopic, widePartitions, nameLength int
}

// checkLargeCluster runs every command that handles a list, and returns the traffic of each. The
// fake fails the test for a request above its limit.
func checkLargeCluster(t *testing.T, size clusterSize) (traffic map[string]int) {
	t.Helper()
	f, groups, topics := newFakeCluster(), paddedNames(size.groups, size.nameLength), paddedNames(size.topics, size.nameLength)
	var selection []string
	for i, name := range topics {
		f.addTopic(name, slices.Repeat([]int32{int32(1 + i%2)}, size.partitionsPerTopic)...)
		selection = append(selection, "--topic="+name)
	}
	f.addTopic("small", 1)
	f.addTopic("wide", slices.Repeat([]int32{1}, size.widePartitions)...)
	for _, name := range groups {
		f.addGroup(name, 1, "small")
	}
	f.addGroup("all", 2, topics...)
	partitions := size.topics * size.partitionsPerTopic
	const complete = `"begin_offset":2,"end_offset":10,"bytes":7`
	traffic = make(map[string]int)
	for name, c := range map[string]struct {
		command []string
		text    string
		count   int
	}{
		"topic list":           {words("topic list"), "\n", size.topics + 2},
		"topic describe":       {words("topic describe --json"), complete, partitions + 1 + size.widePartitions},
		"topic describe NAMES": {words("topic describe", topics...), "2      10   7 bytes\n", partitions},
		"topic delete":         {words("topic delete", topics...), "deleted topic", size.topics},
		"topic trim":           {words("topic trim wide --before 3"), "begins at offset 3\n", size.widePartitions},
		"producers":            {words("producers wide"), " 77 ", size.widePartitions},
		"group list":           {words("group list"), "  0        classic  ", size.groups + 1},
		"group describe":       {words("group describe --json"), `"end_offset":10,"lag":6`, size.groups + partitions},
		"group delete":         {words("group delete", groups...), "deleted group", size.groups},
		"group delete --topic": {words("group delete all", selection...), "deleted offset", partitions},
		"group reset":          {words("group reset all --shift 1 --execute --all-topics"), "  5\n", partitions},
	} {
		synctest.Test(t, func(t *testing.T) {
			f.traffic = 0
			out, warnings, failure := f.run(t, c.command)
			if got := strings.Count(out, c.text); got != c.count || warnings+failure != "" {
				t.Errorf("%s: %d times %q, want %d; stderr: %.500s", name, got, c.text, c.count, warnings+failure)
			}
			traffic[name] = f.traffic
		})
	}
	return traffic
}

func TestTrafficIsLinear(t *testing.T) {
	small, large := checkLargeCluster(t, clusterSize{100, 100, 1, 100, 8}), checkLargeCluster(t, clusterSize{400, 400, 1, 400, 8})
	for name := range small {
		if large[name] > 5*small[name] {
			t.Errorf("%s: %d bytes for four times the input of %d bytes", name, large[name], small[name])
		}
	}
}

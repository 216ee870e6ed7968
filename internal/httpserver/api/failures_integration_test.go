//go:build integration

package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// waitForStatsWithoutNode3 waits until the other nodes have counters, and a warning names node 3.
func waitForStatsWithoutNode3(t *testing.T, c *cluster, cause string) {
	t.Helper()
	eventually(t, func() bool {
		var s stats
		c.do(t, "GET", "/v1/stats", "").want(t, 200, &s)
		return len(s.Nodes) == 3 && s.Nodes[0].Time > 0 && s.Nodes[1].Time > 0 && s.Nodes[2].Time == 0 &&
			slices.Equal(s.Warnings, []string{"get the counters of node 3: " + cause})
	})
}

func TestStoppedNodeLeavesPartialResults(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	t.Cleanup(c.close)
	c.createOn(t, "half", []int32{1}, []int32{3})
	c.createOn(t, "whole", []int32{1, 2, 3})
	c.commitOffsets(t, "half", "half", 0, 0)
	// Node 3 coordinates some of these, which the API must not remember.
	for i := range 9 {
		c.commitOffsets(t, fmt.Sprint("whole", i), "whole", 0)
	}
	var list groupList
	c.getWhole(t, "/v1/groups", &list)
	c.kill(t, 3)

	waitForStatsWithoutNode3(t, c, "it is down")
	var s clusterStatus
	eventually(t, func() bool {
		c.do(t, "GET", "/v1/cluster?limit=1", "").want(t, 200, &s)
		return s.Leaderless == 1 && s.UnderReplicated == 4 // with the three of the offsets topic
	})
	if s.Nodes[2].Up || s.Total != 5 || len(s.Partitions) != 1 || s.Partitions[0].Topic != "half" || s.Partitions[0].Leader != nil {
		t.Errorf("status = %s, want node 3 down, and half/1 as the first of 5 partitions", asJSON(t, s))
	}
	if c.do(t, "GET", "/v1/cluster?offset=3", "").want(t, 200, &s); len(s.Partitions) != s.Total-3 {
		t.Errorf("%d of %d partitions after the first 3", len(s.Partitions), s.Total)
	}

	eventually(t, func() bool {
		list = groupList{}
		c.do(t, "GET", "/v1/groups", "").want(t, 200, &list)
		return list.Total == 10 && len(list.Warnings) == 1 && list.Groups[0].Members != nil && list.Groups[1].Lag != nil
	})
	if list.Groups[0].Lag != nil || !strings.Contains(list.Warnings[0], "half/1: no leader") {
		t.Errorf("groups = %s, want no lag for half, and a warning", asJSON(t, list))
	}
	var g groupPage
	if c.do(t, "GET", "/v1/groups/half", "").want(t, 200, &g); g.Lag != nil || g.Partitions[0].End == nil || g.Partitions[1].End != nil {
		t.Errorf("group = %s, want an end offset only for partition 0", asJSON(t, g))
	}
	c.do(t, "POST", "/v1/groups/new/reset", `{"topic":"half","to":"end","execute":true}`).wantError(t, 503, "LEADER_NOT_AVAILABLE")
	c.do(t, "GET", "/v1/groups/new", "").wantError(t, 404, "GROUP_ID_NOT_FOUND")

	for _, path := range []string{"/v1/topics", "/v1/topics/half", "/v1/topics/half/producers", "/v1/topics/half/records"} {
		var result struct{ Warnings []string }
		if c.do(t, "GET", path, "").want(t, 200, &result); result.Warnings == nil {
			t.Errorf("%s has no warning", path)
		}
	}
	checkRankingWithoutNode3(t, c)
}

func TestFrozenNodeLeavesPartialStats(t *testing.T) {
	t.Parallel()
	c, frozen, _ := withFreezable(t, 3)
	totals(t, c)
	frozen.Store(true)
	waitForStatsWithoutNode3(t, c, "request timed out")
	frozen.Store(false)
	totals(t, c)
}

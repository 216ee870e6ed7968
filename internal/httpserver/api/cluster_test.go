package api_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestSession(t *testing.T) {
	c := shared(t)
	var got struct {
		Principal, Version string
		Node               int
		ClusterID          string `json:"cluster_id"`
	}
	c.do(t, "GET", "/v1/session", "", asHeader, "User:nobody").want(t, 200, &got)
	if got.Principal != "User:nobody" || got.Node != 1 || got.Version != "1.2.3" || got.ClusterID != c.nodes[0].Node().ClusterID() {
		t.Errorf("session = %+v", got)
	}
}

type clusterStatus struct {
	adminapi.Status
	Total int
}

func TestClusterListsItsNodes(t *testing.T) {
	c := shared(t)
	var s clusterStatus
	eventually(t, func() bool {
		c.do(t, "GET", "/v1/cluster", "").want(t, 200, &s)
		return s.Current && len(s.Nodes) == 3 && s.Nodes[1].Up && s.Nodes[2].Up
	})
	for i, n := range s.Nodes {
		if n.Address != c.nodes[i].Addr() {
			t.Errorf("node %d has the address %s, want %s", n.ID, n.Address, c.nodes[i].Addr())
		}
	}
}

func TestClusterAndStatsNeedDescribeOnTheCluster(t *testing.T) {
	for _, path := range []string{"/v1/cluster", "/v1/stats"} {
		shared(t).do(t, "GET", path, "", asHeader, "User:nobody").wantError(t, 403, kerr.ClusterAuthorizationFailed.Message)
	}
}

type stats struct {
	Nodes []struct {
		Node int
		adminapi.Counters
	}
	Warnings []string
}

// totals returns the sums of some counters of all nodes.
func totals(t *testing.T, c *cluster) map[string]int64 {
	t.Helper()
	var s stats
	eventually(t, func() bool {
		s = stats{}
		c.do(t, "GET", "/v1/stats", "").want(t, 200, &s)
		return s.Warnings == nil
	})
	sums := make(map[string]int64)
	for i, n := range s.Nodes {
		if n.Node != i+1 || len(s.Nodes) != 3 || n.Started == 0 || n.Time < n.Started {
			t.Fatalf("nodes = %+v, want 1 to 3 with their times", s.Nodes)
		}
		buckets := n.ProduceLatency.Buckets
		if last := buckets[len(buckets)-1]; last.Millis != 10_000 || last.Count > n.ProduceLatency.Count {
			t.Errorf("latency = %+v, want buckets up to 10 s", n.ProduceLatency)
		}
		sums["stored"] += n.StoredRecords
		sums["fetched"] += n.FetchedRecords
		sums["requests"] += n.ProduceLatency.Count
		sums["conflicts"] += n.Conflicts.DroppedRecords
		sums["rejected"] += n.Conflicts.RejectedBatches
		for _, d := range n.Duplicates {
			sums[d.Cause] += d.Records
		}
	}
	return sums
}

// The counters cover the whole cluster, so this test is not parallel.
func TestStatsCountRecordsAndKnownKeys(t *testing.T) {
	c := shared(t)
	const topic = "stats"
	_, err := c.admin.CreateTopic(testContext(t), 1, 3, map[string]*string{"dedup.by": new("key"), "dedup.conflict": new("drop"), "dedup.missing": new("store")}, topic)
	must(t, err)
	before := totals(t, c)
	client := c.client(t, kgo.DefaultProduceTopic(topic), kgo.ConsumeTopics(topic))
	for _, r := range []string{"av", "bv", "av", "aw", "bv"} {
		must(t, client.ProduceSync(testContext(t), kgo.KeyStringRecord(r[:1], r[1:])).FirstErr())
	}
	c.setConfig(t, topic, "dedup.conflict", "reject")
	c.do(t, "POST", "/v1/topics/stats/records", `{"key":"a","value":"x"}`).want(t, 422, nil)
	for read := 0; read < 2; {
		fetches := client.PollFetches(testContext(t))
		must(t, fetches.Err())
		read += fetches.NumRecords()
	}
	var after map[string]int64
	eventually(t, func() bool { // a request counts after its response
		after = totals(t, c)
		return after["requests"] >= before["requests"]+5 && after["fetched"] >= before["fetched"]+2
	})
	if got := fmt.Sprint(after["stored"]-before["stored"], after["known_keys"]-before["known_keys"]); got != "2 3" {
		t.Errorf("stored and dropped records = %s, want 2 3", got)
	}
	if got := fmt.Sprint(after["conflicts"]-before["conflicts"], after["rejected"]-before["rejected"]); got != "1 1" {
		t.Errorf("dropped and rejected conflicts = %s, want 1 1", got)
	}
}

package api_test

import (
	"fmt"
	"math"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type offsetSum struct {
	Sum        int64
	Partitions int `json:"partition_count"`
	Series     string
}

// ranking is a list of topics or of consumer groups.
type ranking struct {
	Topics []struct {
		Topic    string
		Activity *struct {
			Ends        *offsetSum `json:"end_offsets"`
			MaxLag      *int64     `json:"max_lag"`
			MaxLagGroup *string    `json:"max_lag_group"`
		}
	}
	Groups []struct {
		Group     string
		Lag       *int64
		Committed *offsetSum `json:"committed_offsets"`
	}
	Total    int
	Warnings []string
}

// describe returns the names and the lag of the rows, and then the total.
func (r ranking) describe(t *testing.T) string {
	var rows []string
	for _, topic := range r.Topics {
		if a := topic.Activity; a != nil {
			topic.Topic += " " + asJSON(t, a.MaxLag) + " " + asJSON(t, a.MaxLagGroup)
		}
		rows = append(rows, topic.Topic)
	}
	for _, g := range r.Groups {
		rows = append(rows, g.Group+" "+asJSON(t, g.Lag))
	}
	return fmt.Sprintf("%s of %d", strings.Join(rows, ", "), r.Total)
}

// awaitRanking waits until a list is whole and as wanted, and returns it.
func (c *cluster) awaitRanking(t *testing.T, path, want string, headers ...string) (r ranking) {
	t.Helper()
	var last string
	eventually(t, func() bool {
		r = ranking{}
		c.getWhole(t, path, &r, headers...)
		if got := r.describe(t); got != want && got != last {
			last = got
			t.Logf("%s: %s, want %s", path, got, want)
		}
		return r.describe(t) == want
	})
	return r
}

// join starts a member that commits nothing.
func (c *cluster) join(t *testing.T, group, topic string) *kgo.Client {
	t.Helper()
	member := c.client(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.FetchMaxWait(50*time.Millisecond))
	must(t, member.PollRecords(testContext(t), 1).Err())
	return member
}

func TestListsAreSortedAcrossPages(t *testing.T) {
	c := shared(t)
	c.postTopic(t, "ranked-a", smallTopic)
	c.fillForGroups(t, "ranked-b")
	c.fillForGroups(t, "ranked-c")
	c.commitOffsets(t, "ranked-1", "ranked-b", 4, 3)
	c.commitOffsets(t, "ranked-1", "ranked-c", 0, 1)
	c.commitOffsets(t, "ranked-2", "ranked-b", 1, 1)
	c.commitOffsets(t, "ranked-3", "ranked-c", 4, 4)
	c.join(t, "ranked-0", "ranked-b")
	for path, want := range map[string]string{
		"/v1/groups?search=ranked-&sort=name":                 "ranked-0 null, ranked-1 8, ranked-2 6, ranked-3 0 of 4",
		"/v1/groups?search=ranked-&sort=lag&offset=1":         "ranked-2 6, ranked-3 0, ranked-0 null of 4",
		"/v1/groups?search=ranked-&sort=members&limit=2":      "ranked-0 null, ranked-1 8 of 4",
		"/v1/groups?topic=ranked-b&sort=lag&limit=20000":      "ranked-2 6, ranked-1 1, ranked-0 null of 3",
		"/v1/groups?topic=ranked-c&offset=1":                  "ranked-3 0 of 2",
		"/v1/groups?topic=ranked-a":                           " of 0",
		"/v1/topics?search=ranked-&sort=lag":                  `ranked-c 7 "ranked-1", ranked-b 6 "ranked-2", ranked-a 0 null of 3`,
		"/v1/topics?search=ranked-&sort=bytes&offset=2":       "ranked-a of 3",
		"/v1/topics?search=ranked-&activity=true&offset=2":    `ranked-c 7 "ranked-1" of 3`,
		"/v1/topics?search=ranked-&activity=true&offset=1000": " of 3",
	} {
		c.awaitRanking(t, path, want)
	}
	for _, path := range []string{"groups?sort=bytes", "groups?sort=", "groups?limit=20001", "topics?sort=members", "topics?activity=1"} {
		c.do(t, "GET", "/v1/"+path, "").wantError(t, 400, "INVALID_REQUEST")
	}
	c.do(t, "GET", "/v1/groups?topic=", "").wantError(t, 400, "INVALID_TOPIC_EXCEPTION")
	c.do(t, "GET", "/v1/groups?topic=ranked-z", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")

	// DESCRIBE on the cluster lists the names of all groups, but not what they read.
	const viewer = "User:ranking-viewer"
	c.do(t, "GET", "/v1/groups?topic=ranked-b", "", asHeader, viewer).wantError(t, 403, "TOPIC_AUTHORIZATION_FAILED")
	c.grantTopic(t, viewer, "ranked-b", kadm.OpDescribe, kadm.OpDescribeConfigs)
	_, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow(viewer).Groups("ranked-1").Clusters().
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe))
	must(t, err)
	c.awaitRanking(t, "/v1/topics?sort=lag", `ranked-b 1 "ranked-1" of 1`, asHeader, viewer)
	c.awaitRanking(t, "/v1/groups?topic=ranked-b", "ranked-1 1 of 1", asHeader, viewer)
}

// A coordinator withholds the members of a group of KIP-848 from a caller that may not describe all
// of their topics.
func TestListsHaveTheLagOfGroupsWithHiddenMembers(t *testing.T) {
	c := shared(t)
	const viewer = "User:next-viewer"
	for _, topic := range []string{"next-own", "next-other"} {
		c.fillForGroups(t, topic)
		c.commitOffsets(t, "next-both", topic, 1, 2)
	}
	c.commitOffsets(t, "next-other", "next-other", 0, 0)
	for group, topics := range map[string][]string{"next-both": {"next-own", "next-other"}, "next-other": {"next-other"}} {
		member := c.client(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topics...), kgo.ServerSideBalancer(), kgo.DisableAutoCommit(), kgo.FetchMaxWait(50*time.Millisecond))
		must(t, member.PollRecords(testContext(t), 1).Err())
	}
	c.awaitRanking(t, "/v1/groups?topic=next-other&sort=lag", "next-other 8, next-both 5 of 2")

	c.grantTopic(t, viewer, "next-own", kadm.OpRead, kadm.OpDescribeConfigs)
	_, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow(viewer).Groups("next-").ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpRead))
	must(t, err)
	for path, want := range map[string]string{"/v1/topics?sort=lag": `next-own 5 "next-both" of 1`, "/v1/groups?topic=next-own": "next-both 5 of 1"} {
		eventually(t, func() bool {
			var r ranking
			c.do(t, "GET", path, "", asHeader, viewer).want(t, 200, &r)
			return r.describe(t) == want && !strings.Contains(fmt.Sprint(r.Warnings), "next-other")
		})
	}
	c.do(t, "GET", "/v1/groups/next-other/records?topic=next-own", "", asHeader, viewer).wantError(t, 409, "NON_EMPTY_GROUP")
	for _, d := range c.denials(t, "principal="+viewer).Denials {
		if !d.Probe {
			t.Errorf("the lists have caused the denial %+v", d.Attempt)
		}
	}
}

func TestSeriesChangesWhenOffsetsJump(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "series")
	var before offsetSum
	want := func(step string, got *offsetSum, sum int64, comparable bool) {
		t.Helper()
		if got == nil || got.Sum != sum || (got.Series == before.Series) != comparable {
			t.Fatalf("%s: %+v after %+v, want the sum %d and comparable = %v", step, got, before, sum, comparable)
		}
		before = *got
	}
	committed := func(lag int) *offsetSum {
		t.Helper()
		return c.awaitRanking(t, "/v1/groups?search=series", fmt.Sprintf("series %d of 1", lag)).Groups[0].Committed
	}
	c.commitOffsets(t, "series", "series", 0)
	want("first commit", committed(4), 0, false)
	want("no commit", committed(4), 0, true)
	c.commitOffsets(t, "series", "series", 1)
	want("reset", committed(3), 1, false)

	member := c.join(t, "series", "series")
	commit := func(partition int32, next int64) {
		t.Helper()
		must(t, member.CommitRecords(testContext(t), &kgo.Record{Topic: "series", Partition: partition, Offset: next - 1, LeaderEpoch: -1}))
	}
	want("new member", committed(3), 1, false)
	commit(0, 2)
	want("member's commit", committed(2), 2, true)
	commit(1, 1)
	want("first commit in a partition", committed(5), 3, false)
	_, err := c.admin.DeleteRecords(testContext(t), kadm.OffsetsList{{Topic: "series", Partition: 1, At: 3}}.Offsets())
	must(t, err)
	before = *committed(3)
	commit(1, 4)
	want("jump over deleted records", committed(2), 6, false)
	commit(1, math.MaxInt64)
	if got := committed(2); got != nil {
		t.Errorf("sum beyond 64 bits = %+v, want null", got)
	}
	member.Close()
	c.do(t, "DELETE", "/v1/groups/series", "").want(t, 200, nil)

	ends := func() *offsetSum {
		t.Helper()
		return c.awaitRanking(t, "/v1/topics?search=series&activity=true", "series 0 null of 1").Topics[0].Activity.Ends
	}
	want("topic", ends(), 8, false)
	c.do(t, "POST", "/v1/topics/series/records", `{"value":"v"}`).want(t, 200, nil)
	want("new record", ends(), 9, true)
	c.do(t, "DELETE", "/v1/topics/series", "").want(t, 200, nil)
	c.postTopic(t, "series", smallTopic)
	want("recreated topic", ends(), 0, false)
}

func TestOnlyAnEmptyGroupIsDeleted(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "doomed")
	const name = "../doomed\n"
	path := "/v1/groups/-?group=" + url.QueryEscape(name)
	c.commitOffsets(t, name, "doomed", 1, 1)
	member := c.join(t, name, "doomed")
	c.do(t, "DELETE", path, "").wantError(t, 409, "NON_EMPTY_GROUP")
	c.awaitRanking(t, "/v1/groups?topic=doomed", name+" 6 of 1")
	member.Close()
	c.do(t, "DELETE", path, "").want(t, 200, nil)
	c.do(t, "DELETE", path, "").wantError(t, 404, "GROUP_ID_NOT_FOUND")
	if offsets, err := c.admin.FetchOffsets(testContext(t), name); len(offsets) > 0 {
		t.Errorf("offsets after the deletion = %v, %v; want none", offsets, err)
	}
}

// checkRankingWithoutNode3 needs the topics and groups of TestStoppedNodeLeavesPartialResults.
func checkRankingWithoutNode3(t *testing.T, c *cluster) {
	t.Helper()
	var r ranking
	eventually(t, func() bool {
		r = ranking{}
		c.do(t, "GET", "/v1/topics?sort=lag", "").want(t, 200, &r)
		return r.describe(t) == `whole 0 "whole0", half null null of 2`
	})
	if r.Topics[1].Activity.Ends != nil || r.Warnings == nil {
		t.Errorf("topics = %s, want no sum without the partition on node 3, and a warning", asJSON(t, r))
	}
	eventually(t, func() bool {
		r = ranking{}
		c.do(t, "GET", "/v1/groups?topic=half", "").want(t, 200, &r)
		return r.describe(t) == "half null of 1" && r.Warnings != nil
	})

	// Without a majority, any group may be missing from the list.
	c.kill(t, 2)
	eventually(t, func() bool {
		r = ranking{}
		c.do(t, "GET", "/v1/topics?search=whole&activity=true", "").want(t, 200, &r)
		return r.describe(t) == "whole null null of 1" && r.Warnings != nil
	})
}

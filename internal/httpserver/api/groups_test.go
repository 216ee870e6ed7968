package api_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// fillForGroups creates a topic with two partitions of four records. Record N has the timestamp N
// seconds after at.
func (c *cluster) fillForGroups(t *testing.T, topic string) (at time.Time) {
	t.Helper()
	_, err := c.admin.CreateTopic(testContext(t), 2, 3, nil, topic)
	must(t, err)
	at = time.Now().Add(-time.Minute)
	var records []*kgo.Record
	for i := range 8 {
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(i % 2), Timestamp: at.Add(time.Duration(i/2) * time.Second)})
	}
	must(t, c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(testContext(t), records...).FirstErr())
	return at
}

// commitOffsets commits an offset for each partition from 0.
func (c *cluster) commitOffsets(t *testing.T, group, topic string, offsets ...int64) {
	t.Helper()
	var all kadm.Offsets
	for partition, offset := range offsets {
		all.AddOffset(topic, int32(partition), offset, -1)
	}
	eventually(t, func() bool { return c.admin.CommitAllOffsets(testContext(t), group, all) == nil })
}

type groupList struct {
	Groups []struct {
		adminclient.ListedGroup
		Lag, Missed *int64
	}
	Total    int
	Warnings []string
}

type groupPage struct {
	adminclient.Group
	MemberCount int `json:"member_count"`
	Total       int
}

// getWhole repeats a request until its result is neither partial nor a retriable error.
func (c *cluster) getWhole(t *testing.T, path string, into any, headers ...string) {
	t.Helper()
	var r response
	eventually(t, func() bool {
		r = c.do(t, "GET", path, "", headers...)
		return r.status < 503 && !strings.Contains(string(r.body), `"warnings":`)
	})
	r.want(t, 200, into)
}

func asJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	must(t, err)
	return string(text)
}

func TestGroupsAreSearchedAndPagedWithTheirLag(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "paged-groups")
	for i := range 30 {
		c.commitOffsets(t, fmt.Sprintf("Paged-%02d", i), "paged-groups", int64(i%5), 4)
	}
	var list groupList
	c.getWhole(t, "/v1/groups?search=pAGED-&offset=2&limit=27", &list)
	if list.Total != 30 || len(list.Groups) != 27 {
		t.Fatalf("%d of %d groups, want 27 of 30", len(list.Groups), list.Total)
	}
	for i, g := range list.Groups {
		want := fmt.Sprintf("Paged-%02d Empty classic 0 %d", i+2, 4-(i+2)%5)
		if got := fmt.Sprint(g.Group, " ", g.State, " ", g.Type, " ", *g.Members, *g.Lag); got != want {
			t.Errorf("group = %s, want %s", got, want)
		}
	}
	if c.getWhole(t, "/v1/groups?search=paged-&offset=30", &list); list.Total != 30 || len(list.Groups) != 0 {
		t.Errorf("past the end: %+v", list)
	}

	var g groupPage
	c.getWhole(t, "/v1/groups/Paged-01?offset=1&limit=1", &g)
	want := `[{"topic":"paged-groups","partition":1,"committed_offset":4,"end_offset":4,"lag":0,"missed":0,"member_id":null}]`
	if got := asJSON(t, g.Partitions); got != want || g.Total != 2 || *g.Lag != 3 {
		t.Errorf("page %s of %d with lag %d, want %s of 2 with the lag of both", got, g.Total, *g.Lag, want)
	}
	c.do(t, "GET", "/v1/groups/unknown", "").wantError(t, 404, "GROUP_ID_NOT_FOUND")
}

func TestGroupsAreSortedByTheirIdleTime(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "idle-groups")
	c.commitOffsets(t, "idle-older", "idle-groups", 0)

	var g groupPage
	eventually(t, func() bool {
		c.getWhole(t, "/v1/groups/idle-older", &g)
		return g.Idle != nil && *g.Idle > 0
	})

	// Each coordinator measures at its own moment, so the commits must be far enough apart.
	var list groupList
	eventually(t, func() bool {
		c.commitOffsets(t, "idle-newer", "idle-groups", 0)
		c.getWhole(t, "/v1/groups?search=idle-&sort=idle", &list)
		return *list.Groups[0].Idle > *list.Groups[1].Idle && list.Groups[0].Group == "idle-older"
	})
	if list.Total != 2 || *list.Groups[0].Idle < *g.Idle {
		t.Errorf("list = %s, want two groups, the first idle for at least %d ms", asJSON(t, list), *g.Idle)
	}
}

func TestDeletedRecordsAreMissedAndNotLag(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "trimmed-groups")
	c.commitOffsets(t, "trimmed", "trimmed-groups", 1, 4)
	var starts kadm.Offsets
	starts.AddOffset("trimmed-groups", 0, 3, -1)
	deleted, err := c.admin.DeleteRecords(testContext(t), starts)
	must(t, err)
	must(t, deleted.Error())
	var list groupList
	var g groupPage
	c.getWhole(t, "/v1/groups?search=trimmed", &list)
	c.getWhole(t, "/v1/groups/trimmed", &g)
	got := asJSON(t, []*int64{list.Groups[0].Lag, list.Groups[0].Missed, g.Lag, g.Missed, g.Partitions[0].Lag, g.Partitions[0].Missed})
	if want := "[1,2,1,2,1,2]"; got != want {
		t.Errorf("lag and missed offsets of the list, the group and the partition = %s, want %s", got, want)
	}
}

func TestAnyGroupNameWorks(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "named-groups")
	c.commitOffsets(t, "first", "named-groups", 0) // waits for the offsets topic
	for _, name := range []string{"a/b", "a/reset", "/", "..", ".", "-", "<script>alert(1)</script>", "a b+%2F?#&\n\x00ü", strings.Repeat("long", 1000)} {
		query := "?group=" + url.QueryEscape(name)
		c.do(t, "POST", "/v1/groups/-/reset"+query, `{"topic":"named-groups","to":"1","execute":true}`).want(t, 200, nil)
		paths := []string{"/v1/groups/-" + query}
		if strings.Trim(name, "./") != "" {
			paths = append(paths, "/v1/groups/"+url.PathEscape(name))
		}
		for _, path := range paths {
			var g groupPage
			if c.getWhole(t, path, &g); g.Group.Group != name || *g.Lag != 6 {
				t.Errorf("%.50s: group %.50q with lag %d", path, g.Group.Group, *g.Lag)
			}
		}
	}
	if r := c.do(t, "GET", "/v1/groups?search=script", ""); !strings.Contains(string(r.body), `\u003cscript\u003e`) {
		t.Errorf("list = %s, want the name with its markup escaped", r.body)
	}
}

func TestResetCommitsOnlyWhatWasAskedFor(t *testing.T) {
	c := shared(t)
	at := c.fillForGroups(t, "reset")
	c.commitOffsets(t, "reset", "reset", 3)
	post := func(fields string) response {
		return c.do(t, "POST", "/v1/groups/reset/reset", `{"topic":"reset",`+fields+`}`)
	}
	wantReset := func(fields, want string) {
		t.Helper()
		var result struct{ Partitions []adminclient.ResetPartition }
		post(fields).want(t, 200, &result)
		var rows []string
		for _, p := range result.Partitions {
			rows = append(rows, fmt.Sprintf("%d: %s to %d", p.Partition, asJSON(t, p.Committed), p.New))
			if p.DryRun == strings.Contains(fields, `"execute":true`) {
				t.Errorf("%s: dry_run = %v", fields, p.DryRun)
			}
		}
		if got := strings.Join(rows, ", "); got != want {
			t.Errorf("%s: %s, want %s", fields, got, want)
		}
	}
	wantReset(`"to":"start"`, "0: 3 to 0, 1: null to 0")
	wantReset(`"to":"end","partitions":[1]`, "1: null to 4")
	wantReset(`"to":"-1","partitions":[1,0]`, "0: 3 to 3, 1: null to 3")
	wantReset(`"to":"99","partitions":[0]`, "0: 3 to 4")
	wantReset(fmt.Sprintf(`"to":"s@%d"`, at.UnixMilli()+1500), "0: 3 to 2, 1: null to 2")

	const exact = `"execute":true,"offsets":[{"partition":0,"offset":1},`
	post(exact+`{"partition":1,"offset":5}]`).wantError(t, 409, "OFFSET_OUT_OF_RANGE")
	post(exact+`{"partition":1,"offset":-1}]`).wantError(t, 409, "OFFSET_OUT_OF_RANGE")
	post(exact+`{"partition":2,"offset":0}]`).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	for _, fields := range []string{
		exact + `{"partition":0,"offset":2}]`, exact + `{"partition":1}]`, exact + `{"offset":1}]`,
		exact + `{"partition":1,"offset":1}],"to":"end"`, exact + `{"partition":1,"offset":1}],"partitions":[0]`,
		`"execute":true`, `"execute":true,"offsets":[]`, `"execute":true,"to":"end","partitions":[]`, `"execute":true,"to":""`,
	} {
		post(fields).wantError(t, 400, "INVALID_REQUEST")
	}
	unknown := c.do(t, "POST", "/v1/groups/reset/reset", `{"topic":"never-created","to":"end"}`)
	if got, want := unknown.wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION"), "topic never-created does not exist"; got != want {
		t.Errorf("message = %q, want %q", got, want)
	}
	c.do(t, "POST", "/v1/groups/reset/reset", `{"topic":"a b","to":"end"}`).wantError(t, 400, "INVALID_TOPIC_EXCEPTION")

	wantReset(exact+`{"partition":1,"offset":4}]`, "0: 3 to 1, 1: null to 4")
	wantReset(`"to":"start","partitions":[1],"execute":true`, "1: 4 to 0")
	wantReset(`"to":"end"`, "0: 1 to 4, 1: 0 to 4")
}

func TestActiveGroupShowsItsMembersAndCannotBeReset(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "active")
	c.commitOffsets(t, "active", "active", 1, 1)
	for range 2 {
		c.client(t, kgo.ConsumerGroup("active"), kgo.ConsumeTopics("active"), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(50*time.Millisecond))
	}
	var g groupPage
	eventually(t, func() bool {
		c.getWhole(t, "/v1/groups/active", &g)
		return g.MemberCount == 2 && g.Partitions[0].Member != nil && g.Partitions[1].Member != nil
	})
	ids := []string{g.Members[0].ID, g.Members[1].ID}
	if !slices.Contains(ids, *g.Partitions[0].Member) {
		t.Errorf("partition 0 is assigned to %s, want one of %v", *g.Partitions[0].Member, ids)
	}
	if c.getWhole(t, "/v1/groups/active?member_offset=1", &g); len(g.Members) != 1 || g.Members[0].ID != ids[1] || len(g.Partitions) != 2 {
		t.Errorf("second page of members: %+v", g)
	}
	for _, execute := range []string{"false", "true"} {
		c.do(t, "POST", "/v1/groups/active/reset", `{"topic":"active","to":"end","execute":`+execute+`}`).wantError(t, 409, "NON_EMPTY_GROUP")
	}
	if c.getWhole(t, "/v1/groups/active", &g); *g.Lag != 6 {
		t.Errorf("lag = %d, want 6 as before", *g.Lag)
	}
}

func TestGroupsObeyACLs(t *testing.T) {
	c := shared(t)
	c.fillForGroups(t, "guarded")
	c.commitOffsets(t, "guarded-seen", "guarded", 1, 1)
	c.commitOffsets(t, "guarded-hidden", "guarded", 1, 1)
	const viewer = "User:group-viewer"
	_, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow(viewer).Groups("guarded-seen").Topics("guarded").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe))
	must(t, err)
	var list groupList
	eventually(t, func() bool { // until every node has the ACLs
		c.getWhole(t, "/v1/groups", &list, asHeader, viewer)
		return list.Total > 0 && list.Groups[0].Lag != nil
	})
	if list.Total != 1 || list.Groups[0].Group != "guarded-seen" {
		t.Errorf("groups = %+v, want only guarded-seen", list.Groups)
	}
	for _, name := range []string{"guarded-hidden", "guarded-unknown"} {
		c.do(t, "GET", "/v1/groups/"+name, "", asHeader, viewer).wantError(t, 403, "GROUP_AUTHORIZATION_FAILED")
	}
	const path = "/v1/groups/guarded-seen/reset"
	c.do(t, "POST", path, `{"topic":"guarded","to":"end"}`, asHeader, viewer).want(t, 200, nil)
	c.do(t, "POST", path, `{"topic":"guarded","to":"end","execute":true}`, asHeader, viewer).wantError(t, 403, "GROUP_AUTHORIZATION_FAILED")
	c.do(t, "POST", path, `{"topic":"guarded","to":"end"}`, asHeader, "User:nobody").wantError(t, 403, "GROUP_AUTHORIZATION_FAILED")
}

func TestLagSaysThatItLeavesOutHiddenTopics(t *testing.T) {
	t.Parallel()
	c := shared(t)
	for _, topic := range []string{"partial-seen", "partial-secret", "partial-deleted"} {
		c.fillForGroups(t, topic)
	}
	for group, topics := range map[string][]string{
		"partial-readers": {"partial-seen", "partial-secret"},
		"partial-workers": {"partial-seen", "partial-secret"},
		"partial-whole":   {"partial-seen", "partial-deleted"},
		"unseen-readers":  {"partial-seen"},
	} {
		for _, topic := range topics {
			body := fmt.Sprintf(`{"topic":%q,"to":"start","execute":true,"share":%t}`, topic, group == "partial-workers")
			eventually(t, func() bool { return c.do(t, "POST", "/v1/groups/"+group+"/reset", body).status == 200 })
		}
	}
	c.do(t, "DELETE", "/v1/topics/partial-deleted", "").want(t, 200, nil)

	// With DESCRIBE on the cluster, a user lists the groups that it may not describe.
	const viewer, lister = "User:partial-viewer", "User:partial-lister"
	describe := func() *kadm.ACLBuilder {
		return kadm.NewACLs().ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
	}
	for _, acls := range []*kadm.ACLBuilder{
		describe().Allow(viewer, lister).Groups("partial-readers", "partial-workers", "partial-whole").Topics("partial-seen"),
		describe().Allow(lister).Clusters(),
	} {
		_, err := c.admin.CreateACLs(testContext(t), acls)
		must(t, err)
	}
	for _, node := range c.nodes {
		eventually(t, func() bool { return node.Node().Refresh(t.Context()) == nil })
	}

	for _, request := range []struct{ user, path, lag, marks string }{
		{viewer, "groups/partial-readers", `"lag":8,`, "topics"},
		{viewer, "groups/partial-workers", `"lag":8,`, "topics"},
		{viewer, "groups/partial-whole", `"lag":8,`, ""},
		{"", "groups/partial-readers", `"lag":16,`, ""},
		{"", "groups/partial-workers", `"lag":16,`, ""},
		{viewer, "groups?search=partial-", `"lag":8,`, "topics topics groups"},
		{lister, "groups?search=partial-", `"lag":8,`, "topics topics"},
		{lister, "groups?topic=partial-seen", `"lag":8,`, "groups"},
		{viewer, "topics?activity=true", `"max_lag":8,`, "groups topics"},
		{lister, "topics?activity=true", `"max_lag":8,`, "groups topics"},
		{"", "topics?activity=true&search=partial-seen", `"max_lag":8,`, ""},
	} {
		var body string
		eventually(t, func() bool { // until the partitions' leaders are known
			body = string(c.do(t, "GET", "/v1/"+request.path, "", asHeader, request.user).body)
			return strings.Contains(body, request.lag) && !strings.Contains(body, `"lag":null`)
		})

		var marks []string
		for _, match := range regexp.MustCompile(`"hidden_(\w+)":true`).FindAllStringSubmatch(body, -1) {
			marks = append(marks, match[1])
		}
		if strings.Join(marks, " ") != request.marks || request.user != "" && strings.Contains(body, "secret") {
			t.Errorf("%+v: got %s", request, body)
		}
	}
}

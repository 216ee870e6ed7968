package api_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

func TestOrderedQueueListsItsHeldKeysAndIsPaused(t *testing.T) {
	const topic, path = "ordered-jobs", "/v1/groups/ordered"
	c := shared(t)
	wantText := func(r response, status int, part string) {
		t.Helper()
		if r.want(t, status, new(any)); !strings.Contains(string(r.body), part) {
			t.Errorf("response = %s, want %s", r.body, part)
		}
	}

	c.do(t, "POST", "/v1/topics", `{"topic":"ordered-jobs","partition_count":2}`).want(t, 201, new(any))
	wantText(c.do(t, "POST", "/v1/groups", `{"group":"ordered","share":true,"ordered":true,"topics":["ordered-jobs"]}`), 201, `"ordered":true`)
	wantText(c.do(t, "GET", path+"/holds", ""), 200, `{"holds":[],"next":null`)

	var jobs []*kgo.Record
	for i, key := range []string{"ann", "ann", "bob", "eve"} {
		jobs = append(jobs, &kgo.Record{Topic: topic, Partition: int32(i / 3), Key: []byte(key)})
	}
	must(t, c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(testContext(t), jobs...).FirstErr())
	c.failRecords(t, "ordered", topic, 3)
	eventually(t, func() bool {
		return strings.Contains(string(c.do(t, "GET", path, "").body), `"ordered":true,"held_keys":3,"blocked":1,`)
	})

	for _, limit := range []string{"1", "2", "100"} {
		var got []string
		for query := "?limit=" + limit; ; {
			var page struct {
				Holds []adminclient.HeldKey
				Next  *string
			}
			c.do(t, "GET", path+"/holds"+query, "").want(t, 200, &page)
			for _, h := range page.Holds {
				got = append(got, h.Position+"="+string(h.Key))
			}
			if page.Next == nil {
				break
			}
			query = "?limit=" + limit + "&from=" + *page.Next
		}
		if want := []string{topic + ":0:0=ann", topic + ":0:2=bob", topic + ":1:0=eve"}; !slices.Equal(got, want) {
			t.Errorf("held keys in pages of %s = %q, want %q", limit, got, want)
		}
	}
	for _, query := range []string{"from=0:1", "from=t:0:-1", "limit=101"} {
		c.do(t, "GET", path+"/holds?"+query, "").want(t, 400, new(any))
	}

	wantText(c.do(t, "POST", path+"/pause", ""), 200, `"paused":true,"locked":0`)
	wantText(c.do(t, "GET", path, ""), 200, `"stopped":"paused"`)
	wantText(c.do(t, "GET", "/v1/groups?topic="+topic, ""), 200, `"held_keys":3,"stopped_partitions":{"paused":2}`)
	wantText(c.do(t, "POST", path+"/resume", ""), 200, `"paused":false`)
	eventually(t, func() bool { return !strings.Contains(string(c.do(t, "GET", path, "").body), "paused") })

	c.commitOffsets(t, "ordered-consumers", topic, 0, 0)
	c.do(t, "POST", "/v1/groups/ordered-consumers/pause", "").wantError(t, 409, "INCONSISTENT_GROUP_PROTOCOL")
	c.do(t, "POST", "/v1/groups/ordered-typo/pause", "").wantError(t, 404, "GROUP_ID_NOT_FOUND")
}

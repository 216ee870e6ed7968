package api_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestListConflicts(t *testing.T) {
	c := shared(t)
	const path = "/v1/topics/conflicting/conflicts"
	c.do(t, "GET", path, "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.recordTopic(t, "conflicting", [][]int32{{2}}, "dedup.by=key", "dedup.conflict=dead-letter")
	c.sendBatches(t, "conflicting", []*kgo.Record{kgo.KeyStringRecord("k", "original"), kgo.KeyStringRecord("k", "first")})
	c.sendBatches(t, "conflicting", []*kgo.Record{kgo.KeyStringRecord("k", strings.Repeat("x", 200<<10))})

	var first, second adminapi.ConflictPage
	c.do(t, "GET", path+"?limit=1&since=1", "").want(t, 200, &first)
	if len(first.Conflicts) != 1 || string(first.Conflicts[0].Value) != "first" || !first.More {
		t.Fatalf("first page = %+v, want the first conflict and more", first)
	}
	c.do(t, "GET", fmt.Sprint(path, "?from=", first.Next), "").want(t, 200, &second)
	if len(second.Conflicts) != 1 || !second.Conflicts[0].Truncated || second.More {
		t.Errorf("second page = %.200s, want a truncated conflict and no more", asJSON(t, second))
	}
	c.do(t, "GET", path+"?from=-1", "").wantError(t, 400, "INVALID_REQUEST")
}

package api_test

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/server/request"
)

func TestRightsAreCheckedBeforeTheBody(t *testing.T) {
	for path, method := range map[string]string{"/v1/topics/t/records": "POST", "/v1/topics/t/configs": "PATCH", "/v1/groups/g/reset": "POST"} {
		shared(t).do(t, method, path, strings.Repeat("not JSON", 1<<19), asHeader, "User:nobody").want(t, 403, nil)
	}
}

func TestDecodedItemsAreLimited(t *testing.T) {
	for path, body := range map[string]string{
		"/v1/topics/t/records": `{"value":1,"headers":[` + strings.Repeat(`"","",`, 10_000) + `"",""]}`,
		"/v1/groups/g/reset":   `{"topic":"t","offsets":[` + strings.Repeat(`{},`, 250_000) + `{}]}`,
	} {
		shared(t).do(t, "POST", path, body).wantError(t, 413, "MESSAGE_TOO_LARGE")
	}
}

// An unfinished body of unknown size takes its owner's whole allowance of the budget for large
// ones.
func TestLargeBodyWaitsForMemory(t *testing.T) {
	const path = "/v1/topics/budget/records"
	c := shared(t)
	c.recordTopic(t, "budget", [][]int32{{1}})
	large := `{"value":"` + strings.Repeat("x", 100<<10) + `"}`
	body, sender := io.Pipe()
	slow := make(chan outcome)
	go func() { slow <- c.call(t.Context(), anonymous, "POST", path, body, "") }()
	_, _ = io.WriteString(sender, large)

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if o := <-c.begin(ctx, anonymous, "budget", large, ""); o.Error.Code != "TOO_MANY_REQUESTS" {
		t.Errorf("a large body that gave up got %+v", o)
	}
	waiting := c.begin(t.Context(), anonymous, "budget", large, "")
	c.wantStored(t, "budget", `{"value":"small"}`, 0, false)
	other := <-c.begin(t.Context(), request.NewHTTPSession(anonymous.Principal, netip.IPv6Loopback()), "budget", large, "")
	must(t, sender.Close())
	for _, o := range []outcome{other, <-slow, <-waiting} {
		if o.status != 200 {
			t.Errorf("a large body got %+v", o)
		}
	}
}

func TestConfigValuesMayBeNumbersBooleansAndChoicesInAnyCase(t *testing.T) {
	const path = "/v1/topics/numeric/configs"
	c := shared(t)
	c.do(t, "POST", "/v1/topics", `{"topic":"numeric","configs":{"retention.ms":86400000,"preallocate":false,"compression.type":"ZSTD"}}`).want(t, 201, nil)
	r := c.do(t, "PATCH", path, `{"set":{"cleanup.policy":"DELETE","retention.bytes":9007199254740993,"segment.ms":3.6e6,"min.cleanable.dirty.ratio":0.25,"unclean.leader.election.enable":false}}`)
	for name, value := range map[string]string{
		"retention.ms": "86400000", "retention.bytes": "9007199254740993", "segment.ms": "3600000", "min.cleanable.dirty.ratio": "0.25",
		"compression.type": "zstd", "cleanup.policy": "delete",
	} {
		if !strings.Contains(string(r.body), `"name":"`+name+`","value":"`+value+`"`) {
			t.Errorf("%s is not %s: %.300s", name, value, r.body)
		}
	}
	for _, value := range []string{`[1]`, `{}`} {
		c.do(t, "PATCH", path, `{"set":{"retention.ms":`+value+`}}`).wantError(t, 400, "INVALID_REQUEST")
	}
}

func TestResponsesEscapeControlCharacters(t *testing.T) {
	const value = `"\u001b\u007f\u009b\u202e"`
	c := shared(t)
	c.recordTopic(t, "escapes", [][]int32{{1}})
	c.wantStored(t, "escapes", `{"value":`+value+`}`, 0, false)
	if r := c.do(t, "GET", "/v1/topics/escapes/records", ""); !strings.Contains(string(r.body), value) {
		t.Errorf("got %q, want the value %s", r.body, value)
	}
}

package api_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
)

// cutOffResponse is a response whose client goes away at the first byte of the body.
type cutOffResponse struct {
	*httptest.ResponseRecorder
	cut func()
}

func (r cutOffResponse) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	r.cut()
	return 0, io.ErrClosedPipe
}

func (r cutOffResponse) WriteString(s string) (int, error) { return r.Write([]byte(s)) }

// auditedBeforeBody returns the events of a request up to the first byte of its body, if it has one.
func (c *cluster) auditedBeforeBody(t *testing.T, path string) (events []string) {
	var cut bool
	c.audited = func(e audit.Event) {
		if !cut {
			events = append(events, fmt.Sprintf("%s %s: %d at %s", e.Resource, e.Detail, e.Records, e.Offsets))
		}
	}
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
	}()

	ctx := request.WithSession(testContext(t), request.NewHTTPSession(security.Anonymous, netip.IPv6Loopback()))
	response := cutOffResponse{ResponseRecorder: httptest.NewRecorder(), cut: func() { cut = true }}
	c.api.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
	if response.Code >= http.StatusMultipleChoices {
		t.Errorf("%s: status %d", path, response.Code)
	}
	return events
}

func TestReadsAreAuditedBeforeTheyAreSent(t *testing.T) {
	t.Parallel()
	c := shared(t)
	c = c.withDial(t, c.nodes[0].Dial)
	c.do(t, "POST", "/v1/topics", `{"topic":"audited","partition_count":3,"configs":{"dedup.by":"key"}}`).want(t, http.StatusCreated, nil)
	producer := c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i, partition := range []int32{0, 0, 0, 1} {
		record := &kgo.Record{Topic: "audited", Partition: partition, Key: fmt.Append(nil, i), Value: fmt.Append(nil, "card-", i%2)}
		must(t, producer.ProduceSync(testContext(t), record).FirstErr())
	}

	const topic = "/v1/topics/audited/"
	for path, want := range map[string][]string{
		topic + "records?from=start":                                          {"Topic:audited : 4 at 0:0-2,1:0"},
		topic + "partitions/0/records/1/value":                                {"Topic:audited : 1 at 0:1"},
		topic + "search?text=card-0&key=2":                                    {"Topic:audited by key, text: 1 at 0:2"},
		topic + "search/download?partition=0":                                 {"Topic:audited without conditions: 3 at 0:0-2"},
		"/v1/groups/auditor/records?topic=audited&auto_offset_reset=earliest": {"Topic:audited as group auditor: 4 at 0:0-2,1:0"},

		// A search reveals something even if it finds nothing, and a poll does not.
		topic + "search?text=absent":          {"Topic:audited by text: 0 at "},
		topic + "search/download?text=absent": {"Topic:audited by text: 0 at "},
		topic + "idempotency-keys?key=absent": {"Topic:audited by idempotency key: 0 at "},
		topic + "conflicts?key=absent":        {"Topic:audited conflicts by idempotency key: 0 at "},
		topic + "conflicts":                   nil,
		topic + "records?from=end":            nil,
		"/v1/groups/auditor/records?topic=audited&partition=2&auto_offset_reset=earliest": nil,
	} {
		if got := c.auditedBeforeBody(t, path); !slices.Equal(got, want) {
			t.Errorf("%s: events = %q, want %q", path, got, want)
		}
	}
}

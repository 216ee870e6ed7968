package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The result of each record is written as its error code, or as PARTITION@OFFSET. So "1@0" was
// stored in partition 1 at offset 0, "=1@0" is a duplicate of the record there, and "!1@0" is a
// conflict with it.

const linesType = "application/x-ndjson"

type batchResponse struct {
	Stored, Duplicates, Conflicts, Failed int
	Results                               []outcome
	Error                                 struct{ Code, Message string }
}

// String lists each result as its error code, or as PARTITION@OFFSET after = for a duplicate and !
// for a conflict.
func (b batchResponse) String() string {
	var all []string
	for _, r := range b.Results {
		switch {
		case r.Error.Code != "":
			all = append(all, r.Error.Code)
		case r.Conflict:
			all = append(all, fmt.Sprint("!", r.Partition, "@", *r.Offset))
		case r.Duplicate:
			all = append(all, fmt.Sprint("=", r.Partition, "@", *r.Offset))
		default:
			all = append(all, fmt.Sprint(r.Partition, "@", *r.Offset))
		}
	}
	return strings.Join(all, " ")
}

func batchPath(topic string) string { return "/v1/topics/" + topic + "/records/batch" }

// line returns a record for a partition, with an idempotency key unless key is empty.
func line(partition int, key, value string) string {
	if key != "" {
		key = fmt.Sprintf(`,"idempotency_key":%q`, key)
	}
	return fmt.Sprintf(`{"partition":%d,"value":%q%s}`+"\n", partition, value, key)
}

func (c *cluster) wantBatch(t *testing.T, topic string, status int, want string, lines ...string) (b batchResponse) {
	t.Helper()
	c.do(t, "POST", batchPath(topic), strings.Join(lines, ""), "Content-Type", linesType).want(t, status, &b)
	if b.String() != want || b.Stored+b.Duplicates+b.Failed != len(lines) || (b.Error.Code == "BATCH_INCOMPLETE") != (status != 200) {
		t.Errorf("%s: results %.300s with counts %d, %d, %d and error %+v; want %.300s", topic, b, b.Stored, b.Duplicates, b.Failed, b.Error, want)
	}
	if b.Conflicts != strings.Count(want, "!") {
		t.Errorf("%s: conflicts = %d for the results %.300s", topic, b.Conflicts, want)
	}
	return b
}

// callBatch sends JSON Lines without a connection, so there is a response even if ctx ends.
func (c *cluster) callBatch(ctx context.Context, t *testing.T, topic string, lines ...string) (status int, b batchResponse) {
	t.Helper()
	return c.callBatchAs(ctx, t, anonymous, topic, lines...)
}

func (c *cluster) callBatchAs(ctx context.Context, t *testing.T, s *request.Session, topic string, lines ...string) (status int, b batchResponse) {
	t.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(request.WithSession(ctx, s), "POST", batchPath(topic), strings.NewReader(strings.Join(lines, "")))
	r.Header.Set("Content-Type", linesType)
	c.api.ServeHTTP(w, r)
	must(t, json.Unmarshal(w.Body.Bytes(), &b))
	if len(lines) < 100 { // the check is slow
		must(t, checkResponse(r, response{w.Code, w.Header(), w.Body.Bytes()}))
	}
	return w.Code, b
}

func TestBatchAcceptsWhatPeopleSave(t *testing.T) {
	t.Parallel()
	const topic, a, b = "batch-forms", `{"key":"k","value":"é","idempotency_key":"ü"}`, `{"Value":{"n": 1.0},"headers":{"h":"1"},"idempotency_key":"b"}`
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=reject")
	c.wantBatch(t, topic, 200, "0@0 0@1", a+"\n", b+"\n")
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(a + "\r\n" + b)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for body, kind := range map[string]string{
		a + "\n" + b: "application/jsonl", "\uFEFF" + a + "\r\n\r\n \t\r\n\uFEFF" + b + " \r\n\r\n": linesType + "; charset=utf-8",
		a + "\r" + b + "\r": linesType, string(wide): linesType, `{"records":[` + a + "," + b + "]}": "application/json",
		"\uFEFF{\r\n  \"records\" : [\r\n    " + a + " ,\r\n    " + b + "\r\n  ]\r\n}\r\n": "application/json",
	} {
		var got batchResponse
		if c.do(t, "POST", batchPath(topic), body, "Content-Type", kind).want(t, 200, &got); got.String() != "=0@0 =0@1" {
			t.Errorf("%q: %s, want two duplicates", body, got)
		}
	}
	c.do(t, "POST", batchPath(topic), `{"records":[]}`).want(t, 200, nil)
	c.wantValues(t, topic, "", `é {"n": 1.0}`)
}

func TestMalformedBatchStoresNothing(t *testing.T) {
	t.Parallel()
	const topic, good = "batch-malformed", `{"value":1}`
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header")
	check := func(kind, body string, status int, want string, headers ...string) {
		t.Helper()
		var b batchResponse
		c.do(t, "POST", batchPath(topic), body, append(headers, "Content-Type", kind)...).want(t, status, &b)
		if !strings.Contains(b.Error.Message, want) || b.Results != nil {
			t.Errorf("%.80q: %+v, want %q and no results", body, b.Error, want)
		}
	}
	for _, bad := range []string{
		`{}`, `7`, `null`, `{"value":1`, `{"value":1,"other":1}`, `{"value":1,"partition":-1}`, `{"value":{"base64":"*"}}`, `{"value":"\ud800"}`, "{\"value\":\"\xff\"}",
		`{"value":1,"idempotency_key":""}`, `{"value":1,"idempotency_key":7}`, `{"value":1,"idempotency_key":"` + strings.Repeat("k", 1025) + `"}`,
	} {
		check(linesType, good+"\n\n"+bad+"\n"+good, 400, "line 3: ")
		check("application/json", `{"records":[`+good+",\n\n"+bad+","+good+"]}", 400, "records[1] on line 3: ")
	}
	for body, want := range map[string]string{
		`{"id":1}`: `line 1: unknown field "id": put your data in "value"; the other fields are "key"`,

		"\n": "no records", good + good: "--data-binary", "{\n\"value\":1}": "jq -c", `{"records":[` + good + `]}`: "application/json",
	} {
		check(linesType, body, 400, want)
	}
	for body, want := range map[string]string{
		good + "\n" + good: linesType, `[` + good + `]`: `{"records"`, `{"records":[` + good: "records[1]", `{"records":[` + good + `,]}`: "records[1]",
		`{"records":[` + good + `]`: "only }", `{"records":[` + good + `],"records":[]}`: "only }", `{"records":[]}` + good: "only }",
	} {
		check("application/json", body, 400, want)
	}
	for _, kind := range []string{"", "text/plain", "application/x-www-form-urlencoded", "multipart/form-data"} {
		check(kind, good, 415, linesType)
	}
	check(linesType, good, 400, "idempotency_key", keyHeader, "a")
	check(linesType, strings.Repeat(good+"\n", 50_001), 413, "50000 records")
	check(linesType, strings.Repeat(`{"value":1,"headers":{`+strings.Repeat(`"":1,`, 9_999)+`"":1}}`+"\n", 26), 413, "250000 headers")
	check(linesType, strings.Repeat(" ", 8<<20+1), 413, "bytes")
	c.do(t, "POST", batchPath("no-batches"), `{"records":[`+good+`]}`).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.do(t, "POST", "/v1/topics/"+topic+"/records", `{"value":1,"idempotency_key":"a"}`, keyHeader, "b").wantError(t, 400, "INVALID_REQUEST")
	c.wantValues(t, topic, "", "")
}

func TestBatchWithRepeatedKeys(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		config   string
		status   int
		conflict string
	}{
		"drop": {"dedup.conflict=drop", 200, "!0@0"}, "dead-letter": {"dedup.conflict=dead-letter", 200, "!0@0"},
		"reject": {"dedup.conflict=reject", 422, "IDEMPOTENCY_KEY_CONFLICT"},
	} {
		topic, c := "batch-repeats-"+name, shared(t)
		c.recordTopic(t, topic, [][]int32{{2}, {3}}, "dedup.by=header", "dedup.missing=store", "dedup.scope=partition", x.config)
		lines := []string{line(0, "a", "1"), line(0, "a", "1"), line(0, "", "2"), line(0, "a", "other"), line(1, "a", "3"), line(0, "b", "4")}
		c.wantBatch(t, topic, x.status, "0@0 =0@0 0@1 "+x.conflict+" 1@0 0@2", lines...)
		c.wantBatch(t, topic, x.status, "=0@0 =0@0 0@3 "+x.conflict+" =1@0 =0@2", lines...)
		c.wantValues(t, topic, "partition=0", "1 2 4 2")
	}
}

// Partition 1 is slow to get its batch, so partition 0 would win a race for the key.
func TestFirstRecordWithAKeyWinsInTopicScope(t *testing.T) {
	t.Parallel()
	const topic = "batch-scope"
	var attempts atomic.Int32
	c := shared(t).withHook(t, func(address string, key kmsg.Key, _ []byte) error {
		if key == kmsg.ApiVersions && address == request.NodeAddress(2) && attempts.Add(1) == 1 {
			return errBroken
		}
		return nil
	})
	shared(t).recordTopic(t, topic, oneOnEachNode, "dedup.by=header", "dedup.conflict=drop", "max.message.bytes=1000")
	c.wantBatch(t, topic, 422, "1@0 !1@0 =1@0 0@0 MESSAGE_TOO_LARGE 0@1", line(1, "a", "first"), line(0, "a", "second"), line(2, "a", "first"),
		line(0, "b", "1"), line(2, "c", strings.Repeat("x", 1000)), line(0, "c", "2"))
}

func TestRejectedRecordsOfABatchFailNoOther(t *testing.T) {
	t.Parallel()
	c := shared(t).withDial(t, shared(t).nodes[0].Dial)
	c.recordTopic(t, "batch-strict", [][]int32{{2}}, "dedup.by=header", "dedup.missing=reject", "cleanup.policy=compact", "max.message.bytes=1000")
	const format = `{"key":"k","value":"%s","idempotency_key":"%d"}` + "\n"
	for i, batching := range []*produce.Batching{nil, {BytesMax: 1 << 20}} { // the second limit is stale
		c.batching.Store(batching)
		c.wantBatch(t, "batch-strict", 422, fmt.Sprintf("0@%d MESSAGE_TOO_LARGE INVALID_RECORD INVALID_RECORD UNKNOWN_TOPIC_OR_PARTITION 0@%d", 2*i, 2*i+1),
			fmt.Sprintf(format, "a", 2*i), fmt.Sprintf(format, strings.Repeat("x", 1000), 9), `{"key":"k","value":1}`+"\n",
			line(0, "no record key", "1"), line(1, "no partition", "1"), fmt.Sprintf(format, "b", 2*i+1))
	}
	c.recordTopic(t, "batch-no-keys", [][]int32{{2}})
	c.wantBatch(t, "batch-no-keys", 422, "IDEMPOTENCY_KEY_IGNORED 0@0", line(0, "a", "1"), line(0, "", "2"))
}

// The records fill several Kafka batches. Every second one is known at first, and then all are.
func TestResentBatchTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	const records = 1000
	for name, lossy := range map[string]bool{"batch-resent": false, "batch-resent-lossy": true} {
		var batches atomic.Int32
		c := shared(t).withLosses(t, func([]byte) bool { return batches.Add(1)%5 == 1 && lossy })
		c.recordTopic(t, name, [][]int32{{2}}, "dedup.by=header", "max.message.bytes=40000")
		var even, all []string
		for i := range records {
			if all = append(all, line(0, fmt.Sprint(i), fmt.Sprint(i))); i%2 == 0 {
				even = append(even, all[i])
			}
		}
		for round, lines := range [][]string{even, all, all} {
			status, b := c.callBatch(t.Context(), t, name, lines...)
			if status != 200 || b.Duplicates != round*records/2 {
				t.Fatalf("%s, round %d: status %d with %d duplicates: %+v", name, round, status, b.Duplicates, b.Error)
			}
			for i, r := range b.Results {
				if want := int64(i/2 + i%2*records/2); round > 0 && *r.Offset != want {
					t.Fatalf("%s, round %d: record %d has offset %d, want %d", name, round, i, *r.Offset, want)
				}
			}
		}
		if batches.Load() > 30 {
			t.Errorf("%s: %d batches, want at most 30", name, batches.Load())
		}
	}
}

func TestResentRecordsWithoutARecordKeyReachTheSamePartition(t *testing.T) {
	t.Parallel()
	c := shared(t)
	for by, format := range map[string]string{"header": `{"value":0,"idempotency_key":"%d"}`, "content": `{"value":%d}`} {
		c.recordTopic(t, "batch-by-"+by, oneOnEachNode, "dedup.by="+by)
		var lines []string
		for i := range 9 {
			lines = append(lines, fmt.Sprintf(format+"\n", i))
		}
		_, first := c.callBatch(t.Context(), t, "batch-by-"+by, lines...)
		c.wantBatch(t, "batch-by-"+by, 200, "="+strings.ReplaceAll(first.String(), " ", " ="), lines...)
	}
}

// The first record is stored in a batch of its own, and then the client hangs up: either while the
// next batch is in flight, or at the lookup after the leader has rejected that batch as too large.
func TestStatusAllowsARetryOnlyIfThatRepeatsNoRecord(t *testing.T) {
	t.Parallel()
	for i, x := range []struct {
		keys   [2]string // of the first two records
		lost   bool
		status int
		want   string
	}{
		{[2]string{"a", "b"}, true, 504, "0@0 OUTCOME_UNKNOWN NOT_STORED"},
		{[2]string{"", "b"}, true, 422, "0@0 OUTCOME_UNKNOWN NOT_STORED"},
		{[2]string{"a", ""}, true, 422, "0@0 OUTCOME_UNKNOWN NOT_STORED"},
		{[2]string{"a", ""}, false, 503, "0@0 NOT_STORED NOT_STORED"},
		{[2]string{"", "b"}, false, 422, "0@0 NOT_STORED NOT_STORED"},
	} {
		topic := fmt.Sprint("batch-status-", i)
		shared(t).recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.missing=store", "max.message.bytes=1000")
		ctx, hangUp := context.WithCancel(t.Context())
		var second atomic.Bool
		c := shared(t).withHook(t, func(address string, key kmsg.Key, frame []byte) error {
			if key == kmsg.Produce && bytes.Contains(frame, []byte("second")) {
				second.Store(true)
			}
			if second.Load() && (x.lost || address == request.NodeAddress(1)) {
				hangUp()
				return errBroken
			}
			return nil
		})
		if !x.lost {
			c.batching.Store(&produce.Batching{BytesMax: 1500})
		}
		large := strings.Repeat("x", 600)
		status, b := c.callBatch(ctx, t, topic, line(0, x.keys[0], large+large[:250]), line(0, x.keys[1], "second"+large), line(0, "c", large))
		if hangUp(); status != x.status || b.String() != x.want {
			t.Errorf("keys %q: status %d and results %s, want %d and %s", x.keys, status, b, x.status, x.want)
		}
	}
}

// The braces and commas make the batch look like one with the most records and headers.
func TestStalledLargestBatchLeavesMemoryToOtherCallers(t *testing.T) {
	t.Parallel()
	const topic = "batch-stalled"
	shared(t).recordTopic(t, topic, [][]int32{{2}})
	stalled, resumed := make(chan struct{}), make(chan struct{})
	stall, resume := sync.OnceFunc(func() { close(stalled) }), sync.OnceFunc(func() { close(resumed) })
	c := shared(t).withHook(t, func(_ string, key kmsg.Key, frame []byte) error {
		if key == kmsg.Produce && bytes.Contains(frame, []byte("{{{{{{{{")) {
			stall()
			<-resumed
		}
		return nil
	})
	post := func(s *request.Session, value string) outcome {
		return c.call(t.Context(), s, "POST", batchPath(topic), strings.NewReader(`{"records":[{"value":"`+value+`"}]}`), "")
	}
	var largest sync.WaitGroup
	defer largest.Wait()
	defer resume()
	largest.Go(func() {
		defer stall()
		post(anonymous, strings.Repeat("{", 50_000)+strings.Repeat(",", 250_000))
	})
	<-stalled
	if o := post(request.NewHTTPSession(anonymous.Principal, netip.IPv6Loopback()), "small"); o.status != 200 {
		t.Errorf("the other caller got %+v", o)
	}
	resume()
	largest.Wait()
	if first := c.readPage(t, topic, "").values(); !strings.HasPrefix(first, "small {{") {
		t.Errorf("the topic has %.20q, want the small batch before the stalled one", first)
	}
}

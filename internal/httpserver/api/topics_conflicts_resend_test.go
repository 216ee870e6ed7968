package api_test

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/recordclient/resend"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// The result of each record is written as its error code, or as PARTITION@OFFSET. So "1@0" was
// stored in partition 1 at offset 0, "=1@0" is a duplicate of the record there, and "!1@0" is a
// conflict with it.

// conflictPath returns the path of the first conflict with an idempotency key.
func (c *cluster) conflictPath(t *testing.T, topic, key string) string {
	t.Helper()
	var page adminapi.ConflictPage
	c.do(t, "GET", "/v1/topics/"+topic+"/conflicts?key="+key, "").want(t, 200, &page)
	if len(page.Conflicts) == 0 || string(page.Conflicts[0].IdempotencyKey) != key {
		t.Fatalf("conflicts of %s = %+v", key, page)
	}
	return fmt.Sprint("/v1/topics/", topic, "/conflicts/", page.Conflicts[0].Position)
}

// wantResent checks a resend's result, in the notation of batchResponse.String.
func (c *cluster) wantResent(t *testing.T, conflict, body, want string) (r resend.Result) {
	t.Helper()
	c.do(t, "POST", conflict+"/resend", body).want(t, 200, &r)
	if got := (batchResponse{Results: []outcome{{Stored: r.Stored}}}).String(); got != want {
		t.Errorf("resend of %s with %s = %s, want %s", conflict, body, got, want)
	}
	return r
}

func TestResendStoresAConflictOnce(t *testing.T) {
	t.Parallel()
	c := shared(t)
	for _, scope := range []string{"partition", "topic"} {
		topic := "resend-" + scope
		c.recordTopic(t, topic, [][]int32{{2}, {3}}, "dedup.by=header", "dedup.conflict=dead-letter", "dedup.header.match=ignore-case", "dedup.scope="+scope)
		c.wantBatch(t, topic, 200, "1@0 1@1", line(1, "a", "40"), line(1, "b", "50"))
		c.wantBatch(t, topic, 200, "!1@0 !1@1", `{"partition":1,"key":"c7","value":"99","ts":5,"headers":{"h":null,"Idempotency-Key":"a"}}`+"\n", line(1, "b", "98"))
		a, b := c.conflictPath(t, topic, "a"), c.conflictPath(t, topic, "b")

		first := c.wantResent(t, a, `{}`, "1@2")
		c.wantResent(t, a, `{}`, "=1@2")
		var whole struct {
			ResendKey string `json:"resend_key"`
		}
		c.do(t, "GET", a, "").want(t, 200, &whole)
		// Another release must derive the same key.
		if want := "resent-8884c147909bb30afee4da934a813b19"; whole.ResendKey != want || string(first.IdempotencyKey) != want || first.Warnings != nil {
			t.Errorf("resend_key = %s and result = %+v, want the key %s", whole.ResendKey, first, want)
		}
		stored := c.wantValues(t, topic, "partition=1&from=2", "99").Records[0]
		want := `[{"name":"h","value":null},{"name":"oncemq.resent.from","value":"a"},{"name":"idempotency-key","value":"` + whole.ResendKey + `"}]`
		if got := asJSON(t, stored.Headers); got != want || string(stored.Key) != "c7" || stored.Timestamp == 5 {
			t.Errorf("stored %+v with headers %s, want %s", stored, got, want)
		}

		for _, key := range []string{"b", "", " ", strings.Repeat("k", 1025)} {
			c.do(t, "POST", b+"/resend", `{"idempotency_key":"`+key+`"}`).wantError(t, 400, "INVALID_REQUEST")
		}
		for _, mode := range []string{"dead-letter", "drop", "reject"} {
			c.setConfig(t, topic, "dedup.conflict", mode)
			c.do(t, "POST", b+"/resend", `{"idempotency_key":"a"}`).wantError(t, 422, "IDEMPOTENCY_KEY_CONFLICT")
		}

		// The partition stores the record, and its response is lost.
		var lost atomic.Bool
		lossy := c.withLosses(t, func(frame []byte) bool {
			return bytes.Contains(frame, []byte("oncemq.resent.from")) && lost.CompareAndSwap(false, true)
		})
		lossy.wantResent(t, b, `{"idempotency_key":"b2"}`, "=1@3")
		c.wantValues(t, topic, "partition=1", "40 50 99 98")
	}

	// The application has already sent the record under its new key, to another partition.
	c.wantBatch(t, "resend-topic", 200, "0@0", line(0, "b3", "98"))
	c.wantResent(t, c.conflictPath(t, "resend-topic", "b"), `{"idempotency_key":"b3"}`, "=0@0")
}

func TestRejectedConflictFailsAloneAndNeedsForce(t *testing.T) {
	t.Parallel()
	const topic = "resend-rejected"
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header")
	c.wantBatch(t, topic, 200, "0@0", line(0, "a", "40"))
	c.wantBatch(t, topic, 422, "0@1 IDEMPOTENCY_KEY_CONFLICT 0@2", line(0, "b", "50"), line(0, "a", "99"), line(0, "c", "60"))

	var conflict adminapi.Conflict
	path := c.conflictPath(t, topic, "a")
	if c.do(t, "GET", path, "").want(t, 200, &conflict); !conflict.Rejected || string(conflict.Value) != "99" {
		t.Errorf("conflict = %+v, want the rejected value 99", conflict)
	}

	c.do(t, "POST", path+"/resend", `{}`).wantError(t, 409, "CONFLICT_REJECTED")
	c.wantValues(t, topic, "partition=0", "40 50 60")
	c.wantResent(t, path, `{"force":true}`, "0@3")
	c.wantResent(t, path, `{"force":true}`, "=0@3")
}

func TestResendOfAnOldConflictMustBeForced(t *testing.T) {
	t.Parallel()
	const topic = "resend-late"
	c := newSearchAPI(t, nil)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=dead-letter", "dedup.window.ms=3600000")
	c.wantBatch(t, topic, 200, "0@0", line(0, "a", "40"))
	c.wantBatch(t, topic, 200, "!0@0", line(0, "a", "99"))
	conflict := c.conflictPath(t, topic, "a")

	c.ahead.Add(int64(time.Hour))
	c.do(t, "POST", conflict+"/resend", `{}`).wantError(t, 409, "MAY_BE_RESENT")
	c.wantValues(t, topic, "partition=0", "40")

	// While the topic has the new key, a repeat is safe at any age.
	c.wantResent(t, conflict, `{"force":true}`, "0@1")
	c.wantResent(t, conflict, `{}`, "=0@1")
}

// Whatever happens to the topic between two resends, the second stores nothing unless it is forced.
func TestRepeatedResendAfterAChangeOfTheTopic(t *testing.T) {
	t.Parallel()
	const addPartitions = "partitions"
	c := shared(t)
	for name, test := range map[string]struct {
		configs, changes []string
		code             string // of the repeated resend, unless it is recognized as a duplicate
	}{
		"keys-off-and-on":    {configs: []string{"dedup.by=header"}, changes: []string{"dedup.by=none", "dedup.by=header"}},
		"other-header":       {configs: []string{"dedup.by=header"}, changes: []string{"dedup.header=id"}, code: "MAY_BE_RESENT"},
		"by-key":             {configs: []string{"dedup.by=header"}, changes: []string{"dedup.by=key"}, code: "ALREADY_STORED"},
		"by-header":          {configs: []string{"dedup.by=key", "dedup.scope=topic"}, changes: []string{"dedup.by=header"}, code: "MAY_BE_RESENT"},
		"other-window":       {configs: []string{"dedup.by=header"}, changes: []string{"dedup.window.ms=7200000"}},
		"partitions":         {configs: []string{"dedup.by=key"}, changes: []string{addPartitions}},
		"partitions-header":  {configs: []string{"dedup.by=header"}, changes: []string{addPartitions}},
		"partitions-scope":   {configs: []string{"dedup.by=key", "dedup.scope=topic"}, changes: []string{addPartitions, "dedup.scope=partition"}},
		"partitions-and-off": {configs: []string{"dedup.by=key"}, changes: []string{addPartitions, "dedup.by=none", "dedup.by=key"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const body = `{"idempotency_key":"b"}` // of three partitions, the key b selects the last
			topic := "repeat-" + name
			c.recordTopic(t, topic, [][]int32{{2}}, append(test.configs, "dedup.conflict=dead-letter")...)
			for _, value := range []string{"40", "99"} {
				record := `{"key":"a","idempotency_key":"a","value":"` + value + `"}`
				c.do(t, "POST", "/v1/topics/"+topic+"/records", record).want(t, 200, nil)
			}
			conflict := c.conflictPath(t, topic, "a")
			c.wantResent(t, conflict, body, "0@1")

			for _, change := range test.changes {
				if setting, value, ok := strings.Cut(change, "="); ok {
					c.setConfig(t, topic, setting, value)
					continue
				}
				added, err := c.admin.UpdatePartitions(testContext(t), 3, topic)
				must(t, cmp.Or(err, added.Error()))
			}

			c.awaitLearnedKeys(t, topic)
			if test.code != "" {
				c.do(t, "POST", conflict+"/resend", body).wantError(t, 409, test.code)
			} else {
				c.wantResent(t, conflict, body, "=0@1")
				c.wantResent(t, conflict, `{"idempotency_key":"b","force":true}`, "=0@1")
			}
			c.wantValues(t, topic, "partition=0", "40 99")
		})
	}
}

// awaitLearnedKeys waits until a topic has learned the keys of its stored records.
func (c *cluster) awaitLearnedKeys(t *testing.T, topic string) {
	t.Helper()
	eventually(t, func() bool {
		r := c.do(t, "GET", "/v1/topics/"+topic, "")
		return r.status == 200 && !strings.Contains(string(r.body), "unread_offsets")
	})
}

// In partition scope, a record with the new key in another partition is no earlier resend.
func TestResendKeepsItsPartitionBesideAnotherRecordWithTheNewKey(t *testing.T) {
	t.Parallel()
	const topic = "resend-beside-holder"
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}, {2}}, "dedup.by=header", "dedup.scope=partition", "dedup.conflict=dead-letter")
	c.wantBatch(t, topic, 200, "0@0 1@0 1@1", line(0, "a", "40"), line(1, "b", "7"), line(1, "c", "99"))
	c.wantBatch(t, topic, 200, "!0@0", line(0, "a", "99"))

	conflict := c.conflictPath(t, topic, "a")
	c.wantResent(t, conflict, `{"idempotency_key":"b"}`, "0@1")
	c.wantResent(t, conflict, `{"idempotency_key":"c"}`, "0@2")
	c.wantValues(t, topic, "partition=1", "7 99")
}

func TestConflictIsDecoded(t *testing.T) {
	t.Parallel()
	const topic = "decoded-conflicts"
	c, registry := withRegistry(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=dead-letter")
	text := fakeregistry.Schema{Text: `"string"`}
	registry.Register("text", text)
	payment := fakeregistry.Payment{ID: "p", Amount: 1<<53 + 1}

	for key, test := range map[string]struct {
		key, value, header []byte
		want               string
	}{
		"prefix":  {key: payment.Protobuf(), value: payment.Avro(), want: "2 protobuf " + payment.Decoded() + ", 1 avro " + payment.Decoded()},
		"header":  {value: []byte("\x02a"), header: fakeregistry.GUIDHeader(text), want: `absent, 0 avro "a"`},
		"unknown": {value: fakeregistry.Frame(fakeregistry.UnknownID, nil), want: "absent, 999999 error"},
		"plain":   {value: []byte("plain"), want: "absent, absent"},
	} {
		record := map[string]any{"idempotency_key": key, "key": recordjson.Bytes(test.key), "value": recordjson.Bytes(test.value)}
		if test.header != nil {
			record["headers"] = []any{"__value_schema_id", recordjson.Bytes(test.header)}
		}
		c.do(t, "POST", "/v1/topics/"+topic+"/records", `{"value":"40","idempotency_key":"`+key+`"}`).want(t, 200, nil)
		c.do(t, "POST", "/v1/topics/"+topic+"/records", asJSON(t, record)).want(t, 200, nil)

		var conflict struct {
			Key   *render.Decoded `json:"decoded_key"`
			Value *render.Decoded `json:"decoded_value"`
		}
		c.do(t, "GET", c.conflictPath(t, topic, key), "").want(t, 200, &conflict)
		if got := describeDecoded(conflict.Key) + ", " + describeDecoded(conflict.Value); got != test.want {
			t.Errorf("%s: decoded key and value = %s, want %s", key, got, test.want)
		}
	}
}

func TestResendFollowsTheTopic(t *testing.T) {
	t.Parallel()
	const topic, conflicting = "resend-by-key", `{"key":"a","value":"99"}`
	c := shared(t)
	create := func() string {
		id := c.postTopic(t, topic, `,"partition_count":1,"configs":{"dedup.by":"key","dedup.conflict":"dead-letter","max.message.bytes":4000000}`)
		c.wantStored(t, topic, `{"key":"a","value":"40"}`, 0, false)
		return id
	}
	id := create()
	c.wantStored(t, topic, conflicting, 0, true)
	conflict := c.conflictPath(t, topic, "a")

	c.do(t, "POST", conflict+"/resend", `{}`).wantError(t, 400, "INVALID_REQUEST")
	c.wantResent(t, conflict, `{"idempotency_key":"b","topic_id":"`+id+`"}`, "0@1")
	c.wantHolders(t, topic, "b", "0@1")

	c.wantStored(t, topic, `{"key":"b","value":"`+strings.Repeat("x", 2<<20)+`"}`, 1, true)
	c.do(t, "POST", c.conflictPath(t, topic, "b")+"/resend", `{"idempotency_key":"c"}`).wantError(t, 422, "DEAD_LETTER_TRUNCATED")

	c.setConfig(t, topic, "dedup.by", "none")
	c.do(t, "POST", conflict+"/resend", `{"idempotency_key":"c"}`).wantError(t, 422, "IDEMPOTENCY_KEY_IGNORED")

	// The producer's next attempt stores the conflict while the keys are off.
	c.do(t, "POST", "/v1/topics/"+topic+"/records", conflicting).want(t, 200, nil)
	c.setConfig(t, topic, "dedup.by", "key")
	c.awaitLearnedKeys(t, topic)
	c.do(t, "POST", conflict+"/resend", `{"idempotency_key":"c"}`).wantError(t, 409, "ALREADY_STORED")

	_, err := c.admin.DeleteRecords(testContext(t), kadm.OffsetsList{{Topic: topic, At: 3}}.Offsets())
	must(t, err)
	c.do(t, "POST", conflict+"/resend", `{"idempotency_key":"d"}`).wantError(t, 409, "MAY_BE_RESENT")
	if r := c.wantResent(t, conflict, `{"idempotency_key":"c","force":true}`, "0@3"); len(r.Warnings) != 1 {
		t.Errorf("warnings = %q, want one about the deleted record", r.Warnings)
	}

	c.do(t, "DELETE", "/v1/topics/"+topic, "").want(t, 200, nil)
	c.do(t, "POST", conflict+"/resend", `{}`).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	create()
	c.do(t, "GET", conflict, "").wantError(t, 404, "DEAD_LETTER_NOT_FOUND")
	c.do(t, "POST", conflict+"/resend", `{"idempotency_key":"c"}`).wantError(t, 404, "DEAD_LETTER_NOT_FOUND")
	c.do(t, "POST", conflict+"/resend", `{"idempotency_key":"c","topic_id":"`+id+`"}`).wantError(t, 409, "UNKNOWN_TOPIC_ID")
	c.wantValues(t, topic, "", "40")
}

// The test deletes the conflicts of all topics, so it has a cluster of its own.
func TestKeyLookupReportsConflicts(t *testing.T) {
	t.Parallel()
	const topic = "has-conflicts"
	c := startCluster(t)
	t.Cleanup(c.close)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=key", "dedup.conflict=drop")
	check := func(key, want string) {
		t.Helper()
		var got adminclient.KeyConflicts
		eventually(t, func() bool { // a lookup does not wait long for the leader of the conflicts
			got = adminclient.KeyConflicts{}
			c.lookUpKey(t, topic, key).want(t, 200, &got)
			return !strings.HasPrefix(got.Reason, "cannot search")
		})
		if text := asJSON(t, got); !strings.Contains(text, want) || (got.Found == nil) == (got.Reason == "") {
			t.Errorf("key %s: %s, want %s", key, text, want)
		}
	}

	c.sendBatches(t, topic, []*kgo.Record{kgo.KeyStringRecord("a", "1"), kgo.KeyStringRecord("ab", "1")})
	check("a", "with dedup.conflict=drop")

	c.setConfig(t, topic, "dedup.conflict", "dead-letter")
	c.sendBatches(t, topic, []*kgo.Record{kgo.KeyStringRecord("a", "1"), kgo.KeyStringRecord("ab", "2")})
	check("a", "false")
	check("ab", "true")
	check("absent", "false")

	c.setConfig(t, topic, "dedup.conflict", "drop")
	check("a", "with dedup.conflict=drop")
	check("ab", "true")

	c.setConfig(t, topic, "dedup.conflict", "dead-letter")
	ends, err := c.admin.ListEndOffsets(testContext(t), adminclient.ConflictsTopic)
	must(t, err)
	_, err = c.admin.DeleteRecords(testContext(t), ends.Offsets())
	must(t, err)
	check("ab", "may have been deleted")
}

func TestWriteOnlyCallerCannotGuessAStoredValue(t *testing.T) {
	t.Parallel()
	const topic, guesses, secret = "guessed", 20_000, 12_345
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=drop")
	writer := c.grantTopic(t, "User:guesser", topic, kadm.OpWrite)
	reader := c.grantTopic(t, "User:owner", topic, kadm.OpWrite, kadm.OpRead)
	post := func(as []string, body string) (b batchResponse) {
		session := request.NewHTTPSession(security.Principal(as[1]), anonymous.Address)
		status, b := c.callBatchAs(t.Context(), t, session, topic, strings.SplitAfter(body, "\n")...)
		if status != 200 {
			t.Fatalf("status %d: %+v", status, b.Error)
		}
		return b
	}

	// An honest producer learns of its duplicates, however many, and of a conflict.
	right := line(0, "pay", fmt.Sprint(secret))
	if b := post(writer, strings.Repeat(right, 100)+line(0, "pay", "other")); b.Conflicts != 1 || strings.Contains(asJSON(t, b.Results), "unknown") {
		t.Errorf("an honest batch gets %.500s", asJSON(t, b))
	}

	var body strings.Builder
	for i := range guesses {
		body.WriteString(line(0, "pay", fmt.Sprint(i)))
	}
	b := post(writer, body.String())
	for i, r := range b.Results {
		if known := i < b.Conflicts; !r.Duplicate || r.Conflict != known || r.ConflictUnknown == known || b.Conflicts > 50 {
			t.Fatalf("guess %d gets %+v, with %d conflicts", i, r, b.Conflicts)
		}
	}
	if b := post(reader, body.String()); b.Conflicts != guesses-1 || b.Results[secret].Conflict {
		t.Errorf("a caller with READ gets %d conflicts", b.Conflicts)
	}

	for as, want := range map[string]bool{writer[1]: false, reader[1]: true} {
		if got := c.do(t, "GET", "/v1/topics/"+topic, "", asHeader, as); bytes.Contains(got.body, []byte(`"conflicting"`)) != want {
			t.Errorf("%s gets %s, want counts: %v", as, got.body, want)
		}
	}
}

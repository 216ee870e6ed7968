package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/producer"
)

const keyHeader = "Idempotency-Key"

// outcome is the result of a produce request. Its status is 0 if there was no response.
type outcome struct {
	status int
	recordclient.Stored
	Error struct{ Code, Message string }
}

// post produces a record, with an idempotency key unless key is empty. Any goroutine may call it.
func (c *cluster) post(ctx context.Context, topic, body, key string) (o outcome) {
	req, _ := http.NewRequestWithContext(ctx, "POST", c.web.URL+"/v1/topics/"+topic+"/records", strings.NewReader(body))
	if req.Header.Set("Content-Type", "application/json"); key != "" {
		req.Header.Set(keyHeader, key)
	}
	req.GetBody = nil // or net/http would retry a request with that header by itself
	resp, err := c.web.Client().Do(req)
	if err != nil {
		return o
	}
	defer resp.Body.Close()
	if json.NewDecoder(resp.Body).Decode(&o) == nil {
		o.status = resp.StatusCode
	}
	return o
}

func (c *cluster) wantStored(t *testing.T, topic, body string, offset int64, duplicate bool, headers ...string) (s recordclient.Stored) {
	t.Helper()
	c.do(t, "POST", "/v1/topics/"+topic+"/records", body, headers...).want(t, 200, &s)
	if s.Topic != topic || *s.Offset != offset || s.Duplicate != duplicate {
		t.Errorf("%.100s %q: offset %d and duplicate %v, want %d and %v", body, headers, *s.Offset, s.Duplicate, offset, duplicate)
	}
	return s
}

func (c *cluster) setConfig(t *testing.T, topic, name, value string) {
	t.Helper()
	altered, err := c.admin.AlterTopicConfigs(testContext(t), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	must(t, err)
	must(t, altered[0].Err)
}

// brokenOnce fails the first produce request on any connection, and reports some of its bytes as written.
type brokenOnce struct {
	net.Conn
	broken  *atomic.Bool
	written int
}

func (c brokenOnce) Write(frame []byte) (int, error) {
	if kmsg.Key(frame[5]) == kmsg.Produce && !c.broken.Swap(true) {
		return c.written, errBroken
	}
	return c.Conn.Write(frame)
}

// An idle connection closes when its node loses the link to the leader's. A rejection on the next
// connection is definite, unless some of the batch has gone out on the first.
func TestRejectionAfterABrokenConnection(t *testing.T) {
	t.Parallel()
	const topic = "rejected-after-break"
	base := shared(t)
	base.recordTopic(t, topic, [][]int32{{1}}, "max.message.bytes=1000")

	for _, k := range []struct {
		written, status int
		code            string
	}{{0, 413, "MESSAGE_TOO_LARGE"}, {1, 504, "OUTCOME_UNKNOWN"}} {
		var broken atomic.Bool
		c := base.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
			conn, err := base.nodes[0].Dial(ctx, s, address)
			return brokenOnce{Conn: conn, broken: &broken, written: k.written}, err
		})

		record := `{"value":"` + strings.Repeat("x", 2000) + `"}`
		c.do(t, "POST", "/v1/topics/"+topic+"/records", record).wantError(t, k.status, k.code)
		if !broken.Load() {
			t.Errorf("%+v: no produce request has failed", k)
		}
	}
}

func TestProduceStoresTheBody(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "bodies", [][]int32{{2}})
	const path = "/v1/topics/bodies/records"
	for _, body := range []string{`{}`, `{"value":1,"amount":1}`, `{"value":1,"partition":-1}`, `{"value":{"base64":"*"}}`, `{"value":"\ud800"}`,
		"{\"value\":\"\xff\"}", `{"value":1,"headers":["a"]}`, `{"value":1,"headers":[{"name":"a"}]}`, `{"value":1}{"value":2}`} {
		c.do(t, "POST", path, body).wantError(t, 400, "INVALID_REQUEST")
	}
	c.do(t, "POST", path, `{"value":1,"partition":1}`).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.do(t, "POST", "/v1/topics/no-bodies/records", `{"value":1}`).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.do(t, "POST", path, `{"value":"`+strings.Repeat("x", 1<<20+100)+`"}`).wantError(t, 413, "MESSAGE_TOO_LARGE")
	for i, body := range []string{
		`{"key":"k","value":{"b": 1.0},"headers":{"h":"1"}}`, "\uFEFF{\r\n\"value\":null,\"headers\":[\"h\",\"1\"]}\r\n",
		`{"key":"","value":{"base64":"/w=="},"headers":[{"name":"h","value":"1"}]}`,
	} {
		c.wantStored(t, "bodies", body, int64(i), false)
	}
	records := c.wantValues(t, "bodies", "", `{"b": 1.0}  `+"\xff").Records
	for i, r := range records {
		if len(r.Headers) != 1 || string(r.Headers[0].Name)+string(r.Headers[0].Value) != "h1" || (r.Key == nil) != (i == 1) || (r.Value == nil) != (i == 1) {
			t.Errorf("record %d: %+v", i, r)
		}
		if *r.ProducerID != *records[0].ProducerID || *r.Sequence != int32(i) {
			t.Errorf("record %d has producer ID %d and sequence %d, want %d and %d", i, *r.ProducerID, *r.Sequence, *records[0].ProducerID, i)
		}
	}
}

func TestIdempotencyKeyHeader(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "key-forms", [][]int32{{3}}, "dedup.by=header", "dedup.header=id", "dedup.conflict=reject")
	const path, body = "/v1/topics/key-forms/records", `{"value":1}`
	c.wantStored(t, "key-forms", body, 0, false, keyHeader, `a"\b`)
	c.wantStored(t, "key-forms", body, 1, false, keyHeader, `"a,b"`)
	c.wantStored(t, "key-forms", body, 0, true, keyHeader, `"a\"\\b"`)
	c.wantStored(t, "key-forms", `{"value":1,"headers":{"id":"a,b"}}`, 1, true)
	c.do(t, "POST", path, `{"value":2}`, keyHeader, `"a,b"`).wantError(t, 422, "IDEMPOTENCY_KEY_CONFLICT")
	for _, key := range []string{"", `""`, `" "`, `"a`, `"a";x=1`, `"a", "b"`, "a, b", `"\a"`, `"a\`, "é", strings.Repeat("k", 1025)} {
		c.do(t, "POST", path, body, keyHeader, key).wantError(t, 400, "INVALID_REQUEST")
	}
	req, err := http.NewRequestWithContext(testContext(t), "POST", c.web.URL+path, strings.NewReader(body))
	must(t, err)
	req.Header = http.Header{"Content-Type": {"application/json"}, keyHeader: {"a", "b"}}
	resp, err := c.web.Client().Do(req)
	must(t, err)
	if must(t, resp.Body.Close()); resp.StatusCode != 400 {
		t.Errorf("two keys: status %d, want 400", resp.StatusCode)
	}
	c.wantStored(t, "key-forms", body, 2, false, keyHeader, "after the errors")
}

func TestIdempotencyKeyReachesThePartitionOfTheGoProducer(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "key-partitions", oneOnEachNode, "dedup.by=header")
	p, err := producer.New(map[string]string{"bootstrap.servers": c.nodes[0].Addr(), "linger.ms": "0"})
	must(t, err)
	defer p.Close()
	for i := range 12 {
		r, body := producer.Record{Topic: "key-partitions", Value: []byte("v"), IdempotencyKey: fmt.Sprint("op-", i)}, `{"value":"v"}`
		if i%2 == 0 {
			r.Key, body = fmt.Append(nil, i), fmt.Sprintf(`{"key":%d,"value":"v"}`, i)
		}
		first, err := p.Send(testContext(t), r)
		must(t, err)
		if s := c.wantStored(t, r.Topic, body, first.Offset, true, keyHeader, r.IdempotencyKey); s.Partition != first.Partition {
			t.Errorf("%s: partition %d, want %d", body, s.Partition, first.Partition)
		}
		c.wantStored(t, r.Topic, fmt.Sprintf(`{"headers":{"idempotency-key":%q},%s`, r.IdempotencyKey, body[1:]), first.Offset, true)
	}
}

func TestIdempotencyKeyIsNeverIgnored(t *testing.T) {
	var beforeProduce atomic.Pointer[func()]
	c := shared(t).withHook(t, func(_ string, key kmsg.Key, _ []byte) error {
		if key == kmsg.Produce {
			if change := beforeProduce.Swap(nil); change != nil {
				(*change)()
			}
		}
		return nil
	})
	const topic, path, body = "key-modes", "/v1/topics/key-modes/records", `{"key":"k","value":"v"}`
	c.recordTopic(t, topic, [][]int32{{2}})
	for _, mode := range []string{"none", "content", "key"} {
		c.setConfig(t, topic, "dedup.by", mode)
		c.do(t, "POST", path, body, keyHeader, "other").wantError(t, 422, "IDEMPOTENCY_KEY_IGNORED")
	}
	c.do(t, "POST", path, `{"value":"v"}`, keyHeader, "k").wantError(t, 422, "IDEMPOTENCY_KEY_IGNORED")
	c.wantStored(t, topic, body, 0, false, keyHeader, "k")
	c.wantStored(t, topic, body, 0, true, keyHeader, "k")

	// The settings change after the API has read them, and before the batch arrives.
	changeLate := func(name, value string) { beforeProduce.Store(new(func() { c.setConfig(t, topic, name, value) })) }
	c.setConfig(t, topic, "dedup.by", "header")
	changeLate("dedup.header", "renamed")
	c.wantStored(t, topic, body, 1, false, keyHeader, "a")
	c.wantStored(t, topic, body, 1, true, keyHeader, "a")
	changeLate("dedup.by", "none")
	c.do(t, "POST", path, body, keyHeader, "b").wantError(t, 422, "IDEMPOTENCY_KEY_IGNORED")
	c.wantValues(t, topic, "", "v v")
}

func TestRecordRoutesNeedOnlyWriteOrRead(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "rights", [][]int32{{2}}, "dedup.by=header")
	for user, op := range map[string]kadm.ACLOperation{"User:record-writer": kadm.OpWrite, "User:record-reader": kadm.OpRead} {
		_, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow(user).Topics("rights").Operations(op).ResourcePatternType(kadm.ACLPatternLiteral))
		must(t, err)
	}
	const list, value = "/v1/topics/rights/records", "/v1/topics/rights/partitions/0/records/0/value"
	c.wantStored(t, "rights", `{"value":1}`, 0, false, keyHeader, "a", asHeader, "User:record-writer")
	c.wantStored(t, "rights", `{"value":1}`, 0, true, keyHeader, "a", asHeader, "User:record-writer")
	var page recordPage
	if c.do(t, "GET", list, "", asHeader, "User:record-reader").want(t, 200, &page); string(page.Records[0].IdempotencyKey) != "a" {
		t.Errorf("the reader got %+v", page)
	}
	c.do(t, "GET", value, "", asHeader, "User:record-reader").want(t, 200, nil)
	for _, user := range []string{"User:record-writer", "User:nobody"} {
		for _, path := range []string{list, list + "?from=-1", list + "?cursor=" + page.Cursor, value} {
			c.do(t, "GET", path, "", asHeader, user).wantError(t, 403, "TOPIC_AUTHORIZATION_FAILED")
		}
	}
	for _, user := range []string{"User:record-reader", "User:nobody"} {
		c.do(t, "POST", list, `{"value":1}`, asHeader, user).wantError(t, 403, "TOPIC_AUTHORIZATION_FAILED")
	}
}

func TestHangUpDoesNotAffectTheNextRecord(t *testing.T) {
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	var first atomic.Bool
	c := shared(t)
	c = c.withDial(t, func(dialing context.Context, s *request.Session, address string) (net.Conn, error) {
		conn, err := c.nodes[0].Dial(dialing, s, address)
		return &deafConn{Conn: conn, deafen: func() bool { return first.CompareAndSwap(false, true) }}, err
	})
	c.recordTopic(t, "hang-up", [][]int32{{2}}, "dedup.by=header", "dedup.missing=store")
	done := make(chan outcome)
	go func() { done <- c.post(ctx, "hang-up", `{"value":"a"}`, "a") }()
	id := *c.wantValues(t, "hang-up", "wait_ms=20000", "a").Records[0].ProducerID
	hangUp()
	<-done
	c.web.Close() // waits for the handler, which returns its producer to the pool
	c.web = httptest.NewServer(c.web.Config.Handler)
	c.url, c.http = c.web.URL, c.web.Client()
	c.wantStored(t, "hang-up", `{"value":"b"}`, 1, false)
	c.wantStored(t, "hang-up", `{"value":"a"}`, 0, true, keyHeader, "a")
	if b := c.wantValues(t, "hang-up", "", "a b").Records[1]; *b.ProducerID != id || *b.Epoch != 1 {
		t.Errorf("the next record has producer ID %d and epoch %d, want %d and 1", *b.ProducerID, *b.Epoch, id)
	}
}

// deafConn discards the responses after a produce request for which deafen returns true.
type deafConn struct {
	net.Conn
	deafen func() bool
	deaf   atomic.Bool
}

func (c *deafConn) Write(b []byte) (int, error) {
	if kmsg.Key(b[5]) == kmsg.Produce && c.deafen() {
		c.deaf.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *deafConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.deaf.Load() {
			return n, err
		}
	}
}

func TestStalledPartitionDelaysNoOther(t *testing.T) {
	for _, tc := range []struct {
		topic  string
		breaks kmsg.Key // ApiVersions fails a connection before it can carry a batch
		status int
		code   string
	}{{"never-sent", kmsg.ApiVersions, 503, "NOT_STORED"}, {"no-response", kmsg.Produce, 504, "OUTCOME_UNKNOWN"}} {
		t.Run(tc.topic, func(t *testing.T) {
			t.Parallel()
			shared(t).recordTopic(t, tc.topic, [][]int32{{2}, {3}})
			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			var healed atomic.Bool
			c := shared(t).withHook(t, func(address string, key kmsg.Key, _ []byte) error {
				if !healed.Load() && address == request.NodeAddress(2) && key == tc.breaks {
					giveUp()
					return errBroken
				}
				return nil
			})
			const body, waiting = `{"partition":0,"value":1}`, 40
			if o := <-c.begin(ctx, anonymous, tc.topic, body, ""); o.status != tc.status || o.Error.Code != tc.code {
				t.Errorf("the request that gave up got %+v, want %d %s", o, tc.status, tc.code)
			}
			var outcomes []chan outcome
			for range waiting {
				outcomes = append(outcomes, c.begin(t.Context(), anonymous, tc.topic, body, ""))
			}
			c.wantStored(t, tc.topic, `{"partition":1,"value":1}`, 0, false)
			healed.Store(true)
			for _, done := range outcomes {
				if o := <-done; o.status != 200 {
					t.Errorf("a request that waited got %+v", o)
				}
			}
			if all := c.readAll(t, tc.topic, 100); len(all) != waiting+1 {
				t.Errorf("%d records, want %d", len(all), waiting+1)
			}
		})
	}
}

func TestRetriesStoreEachRecordOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	defer c.close()
	c.recordTopic(t, "plain", [][]int32{{2, 1, 3}})
	c.recordTopic(t, "keyed", [][]int32{{2, 1, 3}}, "dedup.by=header")
	for _, send := range []struct {
		topic     string
		headers   []string
		duplicate bool
	}{{"plain", nil, false}, {"keyed", []string{keyHeader, "a"}, false}, {"keyed", []string{keyHeader, "a"}, true}} {
		before := c.local.DroppedProduceResponses()
		c.local.DropNextProduceResponse()
		c.local.DropNextProduceResponse()
		c.wantStored(t, send.topic, `{"value":"a"}`, 0, send.duplicate, send.headers...)
		if dropped := c.local.DroppedProduceResponses() - before; dropped != 2 {
			t.Errorf("%s: %d responses were dropped, want 2", send.topic, dropped)
		}
		c.wantValues(t, send.topic, "", "a")
	}

	// Node 1 serves the API, so another must lead.
	eventually(t, func() bool {
		_, _ = c.admin.ElectLeaders(testContext(t), kadm.ElectPreferredReplica, nil)
		topics, err := c.admin.ListTopics(testContext(t))
		return err == nil && topics["plain"].Partitions[0].Leader == 2 && topics["keyed"].Partitions[0].Leader == 2
	})
	const clients, each = 40, 6
	var acknowledged sync.Map // topic and value to offset
	var count atomic.Int32
	var requests sync.WaitGroup
	ctx := testContext(t)
	for client := range clients {
		requests.Go(func() {
			for i := range each {
				topic, value := []string{"plain", "keyed"}[client%2], fmt.Sprint(client, "-", i)
				key := map[string]string{"keyed": value}[topic]
				o := c.post(ctx, topic, `{"value":"`+value+`"}`, key)
				for o.status == 503 || o.status == 504 && key != "" {
					o = c.post(ctx, topic, `{"value":"`+value+`"}`, key)
				}
				if o.status == 200 {
					acknowledged.Store(topic+value, *o.Offset)
				} else if o.status != 504 {
					t.Errorf("%s %s: %+v", topic, value, o)
				}
				if count.Add(1) == clients*each/3 {
					c.kill(t, 2)
				}
			}
		})
	}
	requests.Wait()
	seen := make(map[string]int64)
	for _, topic := range []string{"plain", "keyed"} {
		for _, r := range c.readAll(t, topic, 1000) {
			if _, again := seen[topic+string(r.Value)]; again {
				t.Errorf("%s has %s twice", topic, r.Value)
			}
			seen[topic+string(r.Value)] = r.Offset
		}
	}
	for name, offset := range acknowledged.Range {
		if at, ok := seen[name.(string)]; !ok || at != offset {
			t.Errorf("%s was acknowledged at offset %d; found = %v at %d", name, offset, ok, at)
		}
	}
}

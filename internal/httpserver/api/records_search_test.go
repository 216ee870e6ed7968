package api_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/search"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

type searchPage struct {
	recordPage // Cursor is empty for null
	Progress   search.Progress
	Scanned    int64 `json:"scanned_bytes"`
	Unexamined int64
	Delays     []string
}

// sortedValues is independent of which node responded first.
func (p searchPage) sortedValues() string {
	return strings.Join(slices.Sorted(slices.Values(strings.Fields(p.values()))), " ")
}

// searchAPI is an API of its own on the shared nodes, whose clock and Kafka requests a test controls.
type searchAPI struct {
	*cluster
	ahead atomic.Int64 // a time.Duration
	// before, if set, sees each Kafka request, and fails it with an error.
	before atomic.Pointer[func(address string, key kmsg.Key) error]
}

func newSearchAPI(t *testing.T, schemas *schemaregistry.Decoder) *searchAPI {
	base := shared(t)
	s := &searchAPI{cluster: &cluster{nodes: base.nodes, admin: base.admin}}
	s.api = api.New(api.Config{
		Node: s.cluster, Seed: request.NodeAddress(1), Caller: request.SessionFrom, NodeID: 1, Schemas: schemas, MemoryBytes: 32 << 20,
		Now: func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) },
		Dial: func(ctx context.Context, session *request.Session, address string) (net.Conn, error) {
			conn, err := base.nodes[0].Dial(ctx, session, address)
			return hookedConn{conn, func(frame []byte) error {
				if before := s.before.Load(); before != nil {
					return (*before)(address, kmsg.Key(frame[5]))
				}
				return nil
			}}, err
		},
	})
	s.web = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session := request.NewHTTPSession(cmp.Or(security.Principal(r.Header.Get(asHeader)), security.Anonymous), netip.MustParseAddr("127.0.0.1"))
		s.api.ServeHTTP(w, r.WithContext(request.WithSession(r.Context(), session)))
	}))
	s.url, s.http = s.web.URL, s.web.Client()
	t.Cleanup(s.closeAPI)
	return s
}

func (s *searchAPI) hook(before func(address string, key kmsg.Key) error) { s.before.Store(&before) }

// cutOff fails the requests to a node. Each takes a minute of the API's clock, so nothing is retried.
func (s *searchAPI) cutOff(node int32) {
	s.hook(func(address string, _ kmsg.Key) error {
		if address != request.NodeAddress(node) {
			return nil
		}
		s.ahead.Add(int64(time.Minute))
		return errBroken
	})
}

func searchPath(topic, query, cursor string) string {
	if cursor != "" {
		query += "&cursor=" + cursor
	}
	return "/v1/topics/" + topic + "/search?" + query
}

// searchUntil follows cursors and joins the pages, until the search ends or stop returns true for the
// joined pages or a stalled response.
func (c *cluster) searchUntil(t *testing.T, topic, query, cursor string, stop func(all searchPage, stalled bool) bool) (all searchPage) {
	t.Helper()
	all.Cursor = cursor
	for ctx := testContext(t); ; must(t, ctx.Err()) {
		r := c.do(t, "GET", searchPath(topic, query, all.Cursor), "")
		if r.status == http.StatusServiceUnavailable {
			if all.Delays = append(all.Delays, string(r.body)); stop(all, bytes.Contains(r.body, []byte("SEARCH_STALLED"))) {
				return all
			}
			continue
		}
		var page searchPage
		r.want(t, http.StatusOK, &page)
		if p := page.Progress; p.Searched < all.Progress.Searched || p.Searched > p.Total || (p.Searched == p.Total) != (page.Cursor == "") {
			t.Fatalf("%s: progress %+v after %+v, with the cursor %q", query, p, all.Progress, page.Cursor)
		}
		all.Records, all.Warnings, all.Delays = append(all.Records, page.Records...), append(all.Warnings, page.Warnings...), append(all.Delays, page.Delays...)
		all.Cursor, all.Progress, all.Scanned, all.Unexamined = page.Cursor, page.Progress, all.Scanned+page.Scanned, all.Unexamined+page.Unexamined
		if all.Cursor == "" || stop(all, false) {
			return all
		}
	}
}

func untilEnd(searchPage, bool) bool { return false }

func untilMatch(all searchPage, _ bool) bool { return len(all.Records) > 0 }

func untilStalled(_ searchPage, stalled bool) bool { return stalled }

// wantMatches searches to the end, and checks the sorted values and a part of each warning.
func (c *cluster) wantMatches(t *testing.T, topic, query, cursor, want string, warnings ...string) searchPage {
	t.Helper()
	all := c.searchUntil(t, topic, query, cursor, untilEnd)
	if got := all.sortedValues(); got != want || !slices.EqualFunc(all.Warnings, warnings, strings.Contains) {
		t.Errorf("%s: values %.300q and warnings %q, want %.300q and %q", query, got, all.Warnings, want, warnings)
	}
	return all
}

func TestSearchAppliesAllConditionsInItsRange(t *testing.T) {
	t.Parallel()
	c := shared(t)
	const topic, a, b, d = "search-conditions", `{"id":7,"n":"a"}`, `{"id":8,"n":"b"}`, `{"id":7,"n":"d"}`
	c.recordTopic(t, topic, oneOnEachNode, "retention.ms=-1")
	header := func(name, value string) kgo.RecordHeader { return kgo.RecordHeader{Key: name, Value: []byte(value)} }
	records := []*kgo.Record{valueRecord(0, a, 20), valueRecord(0, "early", 10), valueRecord(0, "late", 40), valueRecord(0, b, 25), valueRecord(2, d, 30)}
	records[0].Key, records[0].Headers = []byte("k"), []kgo.RecordHeader{header("x", "1"), header("y", "2")}
	records[3].Key, records[3].Headers = []byte{}, []kgo.RecordHeader{header("x", "1")}
	c.sendBatches(t, topic, records, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	for query, want := range map[string]string{
		"key=k": a, "key=": b, "header=x=1": a + " " + b, "header=x=1&header=y": a, "text=at": "late", "text=absent": "",
		"field=id=7": a + " " + d, "field=id=7&field=n=d": d, "field=id=7&partition=2": d, "partition=1": "",
		"from=1&to=3": "early late", "from=9": "", "to=start": "", "from=end": "", "from=-2&partition=0": "late " + b, "to=-3&partition=0": a,
		// The record at 10 follows the start of the range, and that at 25 follows its end.
		"from=s@20&to=s@30": a + " " + b, "to=s@20": "early", "from=s@41": "",
		"to=e@20": "early", "from=s@1970-01-01T01:00:00.04+01:00": "late", "from=s@-1d": "",
	} {
		c.wantMatches(t, topic, query+"&limit=1", "", want)
	}
	if all := c.wantMatches(t, topic, "text=absent", "", ""); all.Progress.Total != 5 || all.Scanned < int64(len(a+b+d)) {
		t.Errorf("progress %+v after %d bytes, want 5 offsets", all.Progress, all.Scanned)
	}
	for _, route := range []string{"search", "search/download"} {
		for _, query := range []string{"field=id", "header=", "text=a&text=b", "to=soon", "from=-1001", "from=3&to=2", "cursor=", "cursor=x", "limit=0",
			"from=e@20", "from=s@2026-01-31", "to=e@2026-01-31T15:04", "field=id==7"} {
			c.do(t, "GET", "/v1/topics/"+topic+"/"+route+"?"+query, "").wantError(t, 400, "INVALID_REQUEST")
		}
		c.do(t, "GET", "/v1/topics/"+topic+"/"+route+"?partition=3", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
		c.do(t, "GET", "/v1/topics/search-absent/"+route, "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
		c.do(t, "GET", "/v1/topics/"+topic+"/records?from=s@2026-01-31", "").want(t, 200, nil) // released without a zone
		// An empty range needs no fetch, but still the right to read.
		describer := c.grantTopic(t, "User:describer", topic, kadm.OpDescribe)
		c.do(t, "GET", "/v1/topics/"+topic+"/"+route+"?from=end", "", describer...).wantError(t, 403, "TOPIC_AUTHORIZATION_FAILED")
	}
}

func TestSearchCursorKeepsItsRangeAndItsConditions(t *testing.T) {
	t.Parallel()
	c := newSearchAPI(t, nil)
	const topic, query = "search-cursor", "from=s@-15m&limit=1"
	c.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=content")
	var records []*kgo.Record
	for _, value := range strings.Split("abaacdaa", "") { // duplicates leave gaps, also at the end
		records = append(records, &kgo.Record{Value: []byte(value)})
	}
	c.sendBatches(t, topic, records)
	cursor := c.searchUntil(t, topic, query, "", untilMatch).Cursor
	c.sendBatches(t, topic, []*kgo.Record{{Value: []byte("new")}})
	c.ahead.Add(int64(time.Hour))
	c.wantMatches(t, topic, "limit=9&from=s@-15m", cursor, "b c d")
	c.wantMatches(t, topic, query, "", "")
	for _, path := range []string{searchPath(topic, query+"&text=b", cursor), searchPath(topic, query, cursor[1:]), "/v1/topics/" + topic + "/records?cursor=" + cursor} {
		c.do(t, "GET", path, "").wantError(t, 400, "INVALID_REQUEST")
	}

	deleted, err := c.admin.DeleteRecords(testContext(t), kadm.OffsetsList{{Topic: topic, At: 5}}.Offsets())
	must(t, errors.Join(err, deleted.Error()))
	c.wantMatches(t, topic, query, cursor, "d", "skipped offsets 1 to 4 of partition 0: the records are deleted")
	c.wantMatches(t, topic, "from=2", "", "d new", "skipped offsets 2 to 4 of partition 0: the records are deleted")

	c.do(t, "DELETE", "/v1/topics/"+topic, "").want(t, 200, nil)
	c.recordTopic(t, topic, [][]int32{{2}})
	c.do(t, "GET", searchPath(topic, query, cursor), "").wantError(t, 409, "UNKNOWN_TOPIC_ID")
}

func TestSearchReturnsToAnUnreachablePartition(t *testing.T) {
	t.Parallel()
	c := newSearchAPI(t, nil)
	const topic, query = "search-unreachable", "text=x&limit=1"
	c.recordTopic(t, topic, oneOnEachNode, "retention.ms=-1")
	c.sendBatches(t, topic, []*kgo.Record{valueRecord(0, "x0", 1), valueRecord(1, "x1", 1), valueRecord(1, "x2", 1), valueRecord(2, "x3", 1)})
	opened := c.searchUntil(t, topic, query, "", untilMatch)
	for _, before := range []searchPage{opened, {}} {
		c.cutOff(2)
		during := c.searchUntil(t, topic, query, before.Cursor, func(all searchPage, stalled bool) bool {
			found := before.values() + all.values()
			return stalled && strings.Contains(found, "x0") && strings.Contains(found, "x3")
		})
		if during.Records = append(during.Records, before.Records...); during.Cursor == "" || !strings.Contains(during.Delays[len(during.Delays)-1], "partition 1") {
			t.Fatalf("without node 2: %s, want a cursor and a delay of partition 1", asJSON(t, during))
		}
		c.before.Store(nil)
		after := c.searchUntil(t, topic, query, during.Cursor, untilEnd)
		if after.Records = append(after.Records, during.Records...); after.sortedValues() != "x0 x1 x2 x3" || after.Progress.Total != 4 {
			t.Errorf("values %q and progress %+v, want each of 4 once", after.sortedValues(), after.Progress)
		}
	}
}

// The steps share a cluster of their own, which they burden or break.
func TestSearchIsComplete(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	t.Cleanup(c.close)
	t.Run("in more partitions than a cursor holds", func(t *testing.T) {
		const partitions = scan.PartitionsMax + 2
		c.createOn(t, "wide", slices.Repeat(oneOnEachNode, partitions/3)...)
		c.sendBatches(t, "wide", []*kgo.Record{{Value: []byte("a")}, {Partition: partitions - 3, Value: []byte("b")}, {Partition: partitions - 1, Value: []byte("c")}})
		c.wantMatches(t, "wide", "limit=1", "", "a b c")
		c.do(t, "DELETE", "/v1/topics/wide", "").want(t, 200, nil)
	})
	t.Run("after a failover", func(t *testing.T) {
		c.recordTopic(t, "moving", [][]int32{{3, 1, 2}})
		c.sendBatches(t, "moving", []*kgo.Record{{Value: []byte("a")}, {Value: []byte("b")}, {Value: []byte("c")}})
		cursor := c.searchUntil(t, "moving", "limit=1", "", untilMatch).Cursor
		c.kill(t, 3)
		c.wantMatches(t, "moving", "limit=1", cursor, "b c")
	})
}

func TestSearchWaitsForTheRegistryAndCountsWhatItCannotDecode(t *testing.T) {
	t.Parallel()
	registry := fakeregistry.New()
	var c *searchAPI
	schemas, err := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: registry,
		Now: func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }})
	must(t, err)
	t.Cleanup(schemas.Close)
	c = newSearchAPI(t, schemas)
	const topic, query = "search-registry", "field=customer.id=7"
	c.recordTopic(t, topic, [][]int32{{1}})
	seven := fakeregistry.Payment{ID: "p", Customer: 7}
	c.sendBatches(t, topic, []*kgo.Record{
		{Value: seven.Avro()}, {Value: fakeregistry.Payment{Customer: 8}.Avro()}, {Value: seven.Avro()[:6]}, {Value: seven.Protobuf()},
	})
	registry.Intercept(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	c.hook(func(string, kmsg.Key) error { c.ahead.Add(int64(time.Second)); return nil })
	during := c.searchUntil(t, topic, query, "", untilStalled)
	if len(during.Records) > 0 || during.Unexamined > 0 || during.Progress.Searched > 0 || !strings.Contains(fmt.Sprint(during.Delays), "schema registry") {
		t.Fatalf("without the registry: %s, want a delay and no progress", asJSON(t, during))
	}
	registry.Intercept(nil)
	c.before.Store(nil)
	c.ahead.Add(int64(time.Minute))
	after := c.searchUntil(t, topic, query, during.Cursor, untilEnd)
	if len(after.Records) != 2 || after.Unexamined != 1 || !strings.Contains(fmt.Sprint(after.Warnings), "offset 2 of partition 0") ||
		!strings.Contains(asJSON(t, after.Records[1]), asJSON(t, seven.Decoded())) {
		t.Errorf("%s, want 2 decoded matches and offset 2 unexamined", asJSON(t, after))
	}
	lines := strings.Split(string(c.do(t, "GET", "/v1/topics/"+topic+"/search/download?"+query, "").body), "\n")
	if len(lines) != 4 || !strings.Contains(lines[1], `"json":`+seven.Decoded()) || !strings.HasPrefix(lines[2], `{"unexamined":1,"warnings":["cannot examine offset 2`) {
		t.Errorf("download = %q, want 2 decoded matches and a warning", lines)
	}
}

func TestSearchWithoutARegistryCountsWhatIsInTheWireFormat(t *testing.T) {
	t.Parallel()
	const topic = "search-no-registry"
	c, avro := shared(t), fakeregistry.Payment{Customer: 7}.Avro()
	c.recordTopic(t, topic, [][]int32{{1}})
	c.sendBatches(t, topic, []*kgo.Record{{Value: avro}, {Value: []byte(`{"customer":{"id":7}}`)}, {Value: avro}})
	// A download is one request, however slow the machine is.
	lines := strings.Split(string(c.do(t, "GET", "/v1/topics/"+topic+"/search/download?field=customer.id=7", "").body), "\n")
	if len(lines) != 3 || !strings.HasPrefix(lines[1], `{"unexamined":2,`) || strings.Count(lines[1], "--schema-registry") != 1 {
		t.Errorf("download = %q, want 1 match, 2 unexamined records and 1 warning", lines)
	}
}

func TestSearchEndsWhenItsClientHangsUp(t *testing.T) {
	t.Parallel()
	c := newSearchAPI(t, nil)
	c.recordTopic(t, "search-hang-up", [][]int32{{2}})
	for range 3 {
		c.sendBatches(t, "search-hang-up", []*kgo.Record{{Value: make([]byte, 600<<10)}}) // one to a fetch
	}
	for _, route := range []string{"search", "search/download"} {
		ctx, hangUp := context.WithCancel(request.WithSession(t.Context(), request.NewHTTPSession(security.Anonymous, netip.IPv6Loopback())))
		var fetches atomic.Int32
		c.hook(func(_ string, key kmsg.Key) error {
			if key == kmsg.Fetch {
				fetches.Add(1)
				hangUp()
			}
			return nil
		})
		eventually(t, func() (fetched bool) { // a slow first step ends before it fetches
			defer func() {
				fetched = fetches.Load() > 0
				if p := recover(); p != nil && p != http.ErrAbortHandler {
					panic(p)
				}
			}()
			c.api.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/v1/topics/search-hang-up/"+route+"?text=absent", nil))
			return
		})
		if hangUp(); fetches.Load() != 1 {
			t.Errorf("%s: %d fetches, want 1", route, fetches.Load())
		}
	}
}

func TestSearchObeysTheFetchQuota(t *testing.T) {
	t.Parallel()
	c := newSearchAPI(t, nil)

	// The quota comes first, so a node that has the topic cannot learn of it between two fetches.
	_, err := c.admin.AlterClientQuotas(testContext(t), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: new("slow-searcher")}}, Ops: []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 10_000}},
	}})
	must(t, err)

	c.recordTopic(t, "search-quota", [][]int32{{2}})
	for range 2 {
		c.sendBatches(t, "search-quota", []*kgo.Record{{Value: make([]byte, 600<<10)}})
	}
	as := c.grantTopic(t, "User:slow-searcher", "search-quota", kadm.OpRead)
	c.ahead.Add(int64(time.Minute)) // leaves the request no time to wait for the quota
	var page searchPage
	eventually(t, func() bool {
		var cursor string
		if page.Progress.Searched == 0 {
			cursor = page.Cursor
		}
		page = searchPage{}
		c.do(t, "GET", searchPath("search-quota", "text=absent", cursor), "", as...).want(t, 200, &page)
		return strings.Contains(fmt.Sprint(page.Delays), "quota")
	})
	if page.Progress.Searched != 1 || page.Cursor == "" {
		t.Errorf("progress %+v, want the search to pause after the first of 2 batches", page.Progress)
	}
}

func TestSearchIgnoresCaseWhereTheTopicOrTheCallerDoes(t *testing.T) {
	t.Parallel()
	const topic = "search-case"
	c := shared(t)
	c.recordTopic(t, topic, [][]int32{{1}}, "dedup.by=header", "dedup.header.match=ignore-case")
	c.sendBatches(t, topic, []*kgo.Record{{Value: []byte("Paid"), Headers: []kgo.RecordHeader{{Key: "Idempotency-Key", Value: []byte("pay-1")}}}})

	if found := c.wantMatches(t, topic, "header=idempotency-key=pay-1", "", "Paid"); string(found.Records[0].IdempotencyKey) != "pay-1" {
		t.Errorf("the match has the idempotency key %q", found.Records[0].IdempotencyKey)
	}
	c.wantMatches(t, topic, "header=idempotency-key=PAY-1", "", "")
	c.wantMatches(t, topic, "field=html=<b>", "", "")
	c.wantMatches(t, topic, "header=idempotency-key=PAY-1&text=paid&ignore_case=true", "", "Paid")
	if got := c.do(t, "GET", "/v1/topics/"+topic+"/search/download?text=paid&ignore_case=true", ""); !bytes.Contains(got.body, []byte(`"Paid"`)) {
		t.Errorf("download = %s, want the record", got.body)
	}
	for _, query := range []string{"ignore_case=maybe", "field=amount>=lots", "field=amount=>400"} {
		c.do(t, "GET", searchPath(topic, query, ""), "").want(t, http.StatusBadRequest, nil)
	}
}

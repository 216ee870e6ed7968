package api_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/server/request"
)

type recordPage struct {
	Records  []render.Preview
	Cursor   string
	More     bool
	Warnings []string
}

func (p recordPage) values() string {
	var values []string
	for _, r := range p.Records {
		values = append(values, string(r.Value))
	}
	return strings.Join(values, " ")
}

// recordTopic creates a topic with a partition on each list of replicas. configs are NAME=VALUE.
func (c *cluster) recordTopic(t *testing.T, name string, replicas [][]int32, configs ...string) {
	t.Helper()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, -1, -1
	for i, nodes := range replicas {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: nodes})
	}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{topic}
	resp, err := req.RequestWith(testContext(t), c.client(t))
	must(t, err)
	if resp.Topics[0].ErrorCode != 0 {
		t.Fatalf("create topic %s: error %d", name, resp.Topics[0].ErrorCode)
	}
	eventually(t, func() bool { return len(c.readPage(t, name, "from=end").Warnings) == 0 })
}

// oneOnEachNode makes node i+1 the only replica of partition i.
var oneOnEachNode = [][]int32{{1}, {2}, {3}}

// sendBatches sends the records of each partition as one batch.
func (c *cluster) sendBatches(t *testing.T, topic string, records []*kgo.Record, options ...kgo.Opt) {
	t.Helper()
	client := c.client(t, append([]kgo.Opt{
		kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(),
		kgo.ProducerBatchMaxBytes(60 << 20), kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, options...)...)
	defer client.Close()
	first := kgo.AbortingFirstErrPromise(client)
	for _, r := range records {
		client.Produce(t.Context(), r, first.Promise())
	}
	must(t, client.Flush(testContext(t)))
	must(t, first.Err())
}

func (c *cluster) readPage(t *testing.T, topic, query string) (page recordPage) {
	t.Helper()
	c.do(t, "GET", "/v1/topics/"+topic+"/records?"+query, "").want(t, 200, &page)
	return page
}

func (c *cluster) wantValues(t *testing.T, topic, query, want string) recordPage {
	t.Helper()
	page := c.readPage(t, topic, query)
	if got := page.values(); got != want {
		t.Errorf("%.60s: values %q, want %q; warnings %q", query, got, want, page.Warnings)
	}
	return page
}

// readAll follows the cursor to the end.
func (c *cluster) readAll(t *testing.T, topic string, limit int) (all []render.Preview) {
	t.Helper()
	for query := ""; ; {
		page := c.readPage(t, topic, fmt.Sprint("limit=", limit, query))
		if len(page.Records) > limit {
			t.Fatalf("%d records on a page, want at most %d", len(page.Records), limit)
		}
		if all, query = append(all, page.Records...), "&cursor="+page.Cursor; !page.More && len(page.Warnings) == 0 {
			return all
		}
	}
}

func valueRecord(partition int32, value string, millis int64) *kgo.Record {
	return &kgo.Record{Partition: partition, Value: []byte(value), Timestamp: time.UnixMilli(millis)}
}

func TestReadShowsRecordsOfEveryCodec(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "codecs", [][]int32{{2}}, "dedup.by=header", "dedup.header=id", "dedup.missing=store")
	text := strings.Repeat("<b>é", 100)
	for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		c.sendBatches(t, "codecs", []*kgo.Record{
			{Key: []byte{}, Value: []byte(text), Timestamp: time.UnixMilli(7)},
			{Key: []byte{0xff}, Headers: []kgo.RecordHeader{{Key: "a"}, {Key: "id", Value: fmt.Append(nil, i)}}},
		}, kgo.ProducerBatchCompression(codec))
	}
	records := c.readAll(t, "codecs", 3)
	if len(records) != 10 {
		t.Fatalf("%d records, want 10", len(records))
	}
	for i := range 5 {
		a, b := records[2*i], records[2*i+1]
		if string(a.Value) != text || a.Key == nil || *a.KeyBytes != 0 || *a.ValueBytes != len(text) || a.Timestamp != 7 || a.Truncated || a.IdempotencyKey != nil {
			t.Errorf("codec %d: first record %+v", i, a)
		}
		if string(b.Key) != "\xff" || b.Value != nil || b.ValueBytes != nil || len(b.Headers) != 2 || b.Headers[0].Value != nil ||
			string(b.IdempotencyKey) != fmt.Sprint(i) || *b.Sequence != 1 || *b.ProducerID != *a.ProducerID || b.Offset != int64(2*i+1) {
			t.Errorf("codec %d: second record %+v", i, b)
		}
	}
}

func TestReadStartsAtPositions(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "positions", oneOnEachNode, "retention.ms=-1")
	c.sendBatches(t, "positions", []*kgo.Record{
		valueRecord(0, "a", 10), valueRecord(1, "b", 20), valueRecord(0, "c", 30), valueRecord(1, "d", 40), valueRecord(1, "e", 50),
	})
	for query, want := range map[string]string{
		"": "a b c d e", "from=start&limit=2": "a b", "from=end": "", "from=1": "c d e", "from=-3": "c d e", "from=-1000": "a b c d e",
		"from=-1&partition=0": "c", "from=s@21": "c d e", "from=s@1970-01-01T00:00:00.04Z": "d e", "from=s@-1h": "", "partition=2": "",
	} {
		c.wantValues(t, "positions", query, want)
	}
	if page := c.wantValues(t, "positions", "partition=0&from=3", ""); !strings.Contains(fmt.Sprint(page.Warnings), "beyond the end") {
		t.Errorf("beyond the end: warnings %q", page.Warnings)
	}
	cursor := c.readPage(t, "positions", "partition=1&limit=1").Cursor
	for _, query := range []string{"from=", "from=-1001", "from=x", "limit=0", "wait_ms=20001", "partition=-1", "cursor=", "cursor=" + cursor[:len(cursor)-2],
		"from=end&cursor=" + cursor, "partition=0&cursor=" + cursor} {
		c.do(t, "GET", "/v1/topics/positions/records?"+query, "").wantError(t, 400, "INVALID_REQUEST")
	}
	c.do(t, "GET", "/v1/topics/positions/records?partition=3", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.do(t, "GET", "/v1/topics/no-positions/records", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")

	var before kadm.Offsets
	before.AddOffset("positions", 1, 2, -1)
	deleted, err := c.admin.DeleteRecords(testContext(t), before)
	must(t, errors.Join(err, deleted.Error()))
	if page := c.wantValues(t, "positions", "cursor="+cursor, "e"); !strings.Contains(fmt.Sprint(page.Warnings), "skipped offsets 1 to 1") {
		t.Errorf("below the log start: warnings %q", page.Warnings)
	}
	all := c.wantValues(t, "positions", "from=start", "a c e")
	if len(all.Warnings) > 0 {
		t.Errorf("from the log start: warnings %q", all.Warnings)
	}

	grown, err := c.admin.CreatePartitions(testContext(t), 1, "positions")
	must(t, errors.Join(err, grown.Error()))
	c.sendBatches(t, "positions", []*kgo.Record{valueRecord(3, "f", 1)})
	c.wantValues(t, "positions", "wait_ms=20000&cursor="+all.Cursor, "f")

	_, err = c.admin.DeleteTopic(testContext(t), "positions")
	must(t, err)
	c.recordTopic(t, "positions", oneOnEachNode)
	c.do(t, "GET", "/v1/topics/positions/records?cursor="+cursor, "").wantError(t, 409, "UNKNOWN_TOPIC_ID")
}

// Timestamps go back and forth, and the records are large enough to end pages early.
func TestCursorNeitherSkipsNorRepeats(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "paging", [][]int32{{1}, {2}, {3}, {1}}, "retention.ms=-1")
	var records []*kgo.Record
	for i := range 200 {
		records = append(records, valueRecord(int32(i*i%7%4), strings.Repeat("x", 6000), int64(1+i*37%101)))
	}
	c.sendBatches(t, "paging", records)
	for _, limit := range []int{23, 1000} {
		next := make(map[int32]int64)
		all := c.readAll(t, "paging", limit)
		for _, r := range all {
			if r.Offset != next[r.Partition] {
				t.Fatalf("limit %d: partition %d has offset %d, want %d", limit, r.Partition, r.Offset, next[r.Partition])
			}
			next[r.Partition]++
		}
		if len(all) != len(records) {
			t.Errorf("limit %d: %d records, want %d", limit, len(all), len(records))
		}
	}
}

func TestReadPassesOffsetGaps(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "gaps", [][]int32{{3}}, "dedup.by=content")
	var records []*kgo.Record
	for _, value := range strings.Split("ab"+strings.Repeat("a", 40)+"c"+strings.Repeat("a", 40), "") {
		records = append(records, &kgo.Record{Value: []byte(value)})
	}
	c.sendBatches(t, "gaps", records)
	for query, want := range map[string]string{"from=-1": "c", "from=-2": "b c", "from=-4": "a b c", "from=5": "c", "from=50": ""} {
		if page := c.wantValues(t, "gaps", query, want); page.More || len(page.Warnings) > 0 {
			t.Errorf("%s: more = %v, warnings %q", query, page.More, page.Warnings)
		}
	}
	for _, offset := range []string{"2", "50", "83", "1000"} {
		c.do(t, "GET", "/v1/topics/gaps/partitions/0/records/"+offset+"/value", "").wantError(t, 404, "RECORD_NOT_FOUND")
	}
	cursor := c.readPage(t, "gaps", "").Cursor
	c.sendBatches(t, "gaps", []*kgo.Record{{Value: []byte("d")}})
	c.wantValues(t, "gaps", "cursor="+cursor, "d")
}

// hookedConn calls before with each request, and fails the write if that does.
type hookedConn struct {
	net.Conn
	before func(frame []byte) error
}

func (c hookedConn) Write(b []byte) (int, error) {
	if err := c.before(b); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// withHook returns an API that calls before with each Kafka request and the address of its node.
func (c *cluster) withHook(t *testing.T, before func(address string, key kmsg.Key, frame []byte) error) *cluster {
	return c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		conn, err := c.nodes[0].Dial(ctx, s, address)
		return hookedConn{conn, func(frame []byte) error { return before(address, kmsg.Key(frame[5]), frame) }}, err
	})
}

var errBroken = &net.OpError{Op: "write", Err: io.ErrClosedPipe}

func TestLongPollReturnsTheNextRecord(t *testing.T) {
	waiting := make(chan struct{}, 1)
	c := shared(t).withHook(t, func(_ string, key kmsg.Key, frame []byte) error {
		req := kmsg.FetchRequest{Version: int16(frame[7])}
		if key != kmsg.Fetch {
			return nil
		}
		if err := req.ReadFrom(frame[14+int(frame[13])+1:]); err != nil || req.SessionEpoch != -1 {
			t.Errorf("fetch with session epoch %d and error %v, want no session", req.SessionEpoch, err)
		}
		if req.MaxWaitMillis > 0 {
			select {
			case waiting <- struct{}{}:
			default:
			}
		}
		return nil
	})
	c.recordTopic(t, "tail", oneOnEachNode)
	cursor := c.wantValues(t, "tail", "from=end&wait_ms=1", "").Cursor
	select {
	case <-waiting:
	default:
	}
	produced := make(chan struct{})
	go func() {
		defer close(produced)
		<-waiting
		c.post(t.Context(), "tail", `{"partition":2,"value":"a"}`, "")
	}()
	c.wantValues(t, "tail", "wait_ms=20000&cursor="+cursor, "a")
	<-produced
}

func TestLargeRecordsAreCutAndDownloadedWhole(t *testing.T) {
	c := shared(t)
	c.recordTopic(t, "large", [][]int32{{1}}, "max.message.bytes=20000000")
	value := []byte("x" + strings.Repeat("é", 5<<20)) // above the usual limit of decompression, and cut inside a character
	c.sendBatches(t, "large", []*kgo.Record{{Value: value}}, kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	c.sendBatches(t, "large", []*kgo.Record{{Headers: slices.Repeat([]kgo.RecordHeader{{Key: "h"}}, 100_000)}, {Value: []byte{}}})
	r := c.do(t, "GET", "/v1/topics/large/records", "")
	var page recordPage
	if r.want(t, 200, &page); len(r.body) > 20_000 || len(page.Records) != 3 || bytes.Contains(r.body, []byte("base64")) {
		t.Fatalf("%d records in %d bytes: %.300s", len(page.Records), len(r.body), r.body)
	}
	if a, b := page.Records[0], page.Records[1]; !a.Truncated || *a.ValueBytes != len(value) || !bytes.HasPrefix(value, a.Value) || !b.Truncated || len(b.Headers) != 64 {
		t.Errorf("truncated = %v and %v, value_bytes = %d, %d headers", a.Truncated, b.Truncated, *a.ValueBytes, len(b.Headers))
	}
	const path = "/v1/topics/large/partitions/0/records/%d/value"
	c.do(t, "GET", fmt.Sprintf(path, 1), "").want(t, 204, nil)
	c.do(t, "GET", fmt.Sprintf(path, 2), "").want(t, 200, nil)

	// The only large decompressor belongs to a download whose client does not read.
	stalled, err := c.web.Client().Get(c.web.URL + fmt.Sprintf(path, 0))
	must(t, err)
	defer stalled.Body.Close()
	r = c.do(t, "GET", fmt.Sprintf(path, 0), "")
	if !bytes.Equal(r.body, value) || !strings.HasPrefix(r.header.Get("Content-Disposition"), "attachment") {
		t.Errorf("second download: status %d, %d bytes, headers %v", r.status, len(r.body), r.header)
	}
	if got, err := io.ReadAll(stalled.Body); err != nil || !bytes.Equal(got, value) {
		t.Errorf("resumed download: %d bytes, error %v", len(got), err)
	}
}

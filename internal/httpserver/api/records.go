package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// waitMillisMax leaves a long poll time for its last fetch within requestTimeout.
	waitMillisMax = 20_000
	// pollPause is how long a long poll leaves its Kafka client to the requests that wait.
	pollPause = time.Second
	// downloadsMax limits the downloads in flight.
	downloadsMax = 64
	// downloadPauseMax is how long a client may take for each part of a download.
	downloadPauseMax = 30 * time.Second
)

func recordRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/topics/{topic}/records", []string{"partition", "from", "cursor", "limit", "wait_ms", "isolation_level"}, readRecords},
		{http.MethodPost, "/v1/topics/{topic}/records", nil, produceRecord},
		{http.MethodGet, "/v1/topics/{topic}/partitions/{partition}/records/{offset}/value", []string{"isolation_level"}, downloadValue},
	}
}

func (c *call) recordCaller() *recordio.Caller {
	return &recordio.Caller{
		Identity: identityOf(c.caller),
		Borrow: func(ctx context.Context, node int32) (kmsg.Requestor, func(), error) {
			return c.api.produce.borrow(ctx, c.caller, node)
		},
		Dial: func(ctx context.Context, node int32) (net.Conn, error) {
			conn, err := c.api.cfg.Dial(ctx, c.caller, request.NodeAddress(node))
			if err != nil {
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
			}
			return conn, nil
		},
	}
}

// recordError gives the errors of package recordio their status. A status that curl --retry retries
// is used only where a retry can succeed.
func recordError(err error) error {
	for _, e := range []struct {
		err    error
		status int
		code   string
	}{
		{recordio.ErrOutcomeUnknown, http.StatusGatewayTimeout, "OUTCOME_UNKNOWN"}, // it may wrap any other
		{recordio.ErrNotStored, http.StatusServiceUnavailable, "NOT_STORED"},
		{recordio.ErrKeyIgnored, http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_IGNORED"},
		{recordio.ErrKeyConflict, http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_CONFLICT"},
		{recordio.ErrNoTopic, http.StatusNotFound, kerr.UnknownTopicOrPartition.Message},
		{recordio.ErrNoPartition, http.StatusNotFound, kerr.UnknownTopicOrPartition.Message},
		{recordio.ErrRecreated, http.StatusConflict, kerr.UnknownTopicID.Message},
		{recordio.ErrNoRecord, http.StatusNotFound, "RECORD_NOT_FOUND"},
		{recordio.ErrUnreadable, http.StatusUnprocessableEntity, kerr.CorruptMessage.Message},
		{recordio.ErrUnavailable, http.StatusServiceUnavailable, kerr.LeaderNotAvailable.Message},
	} {
		if errors.Is(err, e.err) {
			return newError(e.status, e.code, "%v", err)
		}
	}
	return err
}

func readRecords(c *call) (any, error) {
	q, err := c.recordQuery()
	if err != nil {
		return nil, err
	}
	page, err := c.poll(q)
	if err != nil {
		return nil, recordError(err)
	}
	return struct {
		Records  []*recordio.Preview `json:"records"`
		Cursor   string              `json:"cursor"`
		More     bool                `json:"more"`
		Warnings []string            `json:"warnings,omitempty"`
	}{page.Records, page.Cursor.String(), page.More, warnings(page.Incomplete)}, nil
}

// poll reads a page. While it has no records and other requests wait for a Kafka client, it waits
// without one.
func (c *call) poll(q recordio.Query) (*recordio.Page, error) {
	caller, end := c.recordCaller(), c.api.cfg.Now().Add(q.Wait)
	for {
		if err := c.awaitClient(); err != nil {
			return nil, err
		}
		caller.Client, q.Wait, q.Yield = c.admin(), end.Sub(c.api.cfg.Now()), c.api.clients.turns.Contended
		page, err := c.api.records.Read(c.ctx, caller, q)
		left := end.Sub(c.api.cfg.Now())
		if err != nil || len(page.Records) > 0 || page.Incomplete != nil || left <= 0 {
			return page, err
		}
		c.release()
		select {
		case <-time.After(min(left, pollPause)):
			q.Cursor = page.Cursor
		case <-c.ctx.Done():
			return page, nil
		}
	}
}

func (c *call) recordQuery() (q recordio.Query, err error) {
	partition, partitionErr := c.intParam("partition", recordio.AllPartitions, 0, math.MaxInt32)
	limit, limitErr := c.intParam("limit", limitDefault, 1, recordio.RecordsMax)
	wait, waitErr := c.intParam("wait_ms", 0, 0, waitMillisMax)
	uncommitted, isolationErr := c.readsUncommitted()
	if err := cmp.Or(partitionErr, limitErr, waitErr, isolationErr); err != nil {
		return q, err
	}
	q = recordio.Query{Topic: c.r.PathValue("topic"), Partition: int32(partition), Limit: int(limit), Wait: time.Duration(wait) * time.Millisecond}
	q.Uncommitted = uncommitted
	switch {
	case c.query.Has("cursor") && c.query.Has("from"):
		return q, badRequest("cursor and from exclude each other")
	case c.query.Has("from"):
		q.Start, err = recordStart(c.query.Get("from"), c.api.cfg.Now())
	case c.query.Has("cursor"):
		if q.Cursor, err = recordio.ParseCursor(c.query.Get("cursor")); err == nil && c.query.Has("partition") && q.Cursor.Partition() != q.Partition {
			err = errors.New("the cursor belongs to another selection of partitions")
		}
	}
	if err != nil {
		return q, badRequest("%v", err)
	}
	return q, nil
}

// readsUncommitted parses the parameter isolation_level.
func (c *call) readsUncommitted() (bool, error) {
	level := c.query.Get("isolation_level")
	if c.query.Has("isolation_level") && level != "read_committed" && level != "read_uncommitted" {
		return false, badRequest("invalid value %.100q for isolation_level: must be read_committed or read_uncommitted", level)
	}
	return level == "read_uncommitted", nil
}

// recordStart parses the parameter from.
func recordStart(text string, now time.Time) (recordio.Start, error) {
	if text == "start" {
		return recordio.Start{Kind: recordio.StartFirst}, nil
	}
	r, err := offsetspec.ParseStart(text, now)
	offset, named := r.Offset()
	last, fromEnd := r.Last()
	switch {
	case err != nil || last > recordio.RecordsMax:
		return recordio.Start{}, fmt.Errorf("invalid value %.100q for from: must be start, end, an offset, -N for the last N records (at most %d), "+
			"or s@TIME with Unix milliseconds, RFC 3339 or a duration such as -15m", text, recordio.RecordsMax)
	case named:
		return recordio.Start{Kind: recordio.StartOffset, N: offset}, nil
	case fromEnd:
		return recordio.Start{Kind: recordio.StartLast, N: last}, nil
	case !r.From.IsZero():
		return recordio.Start{Kind: recordio.StartTime, N: max(r.From.UnixMilli(), 0)}, nil
	}
	return recordio.Start{Kind: recordio.StartFirst}, nil
}

// downloadValue lasts as long as its client keeps reading, so downloads have a limit of their own.
func downloadValue(c *call) (any, error) {
	topic := c.r.PathValue("topic")
	partition, partitionErr := strconv.ParseUint(c.r.PathValue("partition"), 10, 31)
	offset, offsetErr := strconv.ParseUint(c.r.PathValue("offset"), 10, 62)
	if partitionErr != nil || offsetErr != nil {
		return nil, badRequest("the partition and the offset must be numbers of at least 0")
	}
	uncommitted, err := c.readsUncommitted()
	if err != nil {
		return nil, err
	}
	if err := c.await(c.api.downloads, 1); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.api.running, cancel)()
	var begun bool
	err = c.api.records.CopyValue(ctx, c.recordCaller(), topic, int32(partition), int64(offset), uncommitted, func(size int) io.Writer {
		begun = true
		c.w.Header().Set("Content-Type", "application/octet-stream")
		c.w.Header().Set("Content-Length", strconv.Itoa(size))
		c.w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%d-%d.bin"`, topic, partition, offset))
		return downloadWriter{c, ctx}
	})
	switch {
	case begun: // after an error the body is shorter than announced, which closes the connection
		return nil, nil
	case errors.Is(err, recordio.ErrNullValue):
		c.w.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	return nil, recordError(err)
}

// downloadWriter gives each write its own deadline, and ends it with ctx.
type downloadWriter struct {
	call *call
	ctx  context.Context
}

func (d downloadWriter) Write(b []byte) (int, error) {
	control, now := http.NewResponseController(d.call.w), d.call.api.cfg.Now()
	_ = control.SetWriteDeadline(now.Add(downloadPauseMax)) // otherwise the server's deadline holds
	interrupted := make(chan struct{})
	stop := context.AfterFunc(d.ctx, func() {
		defer close(interrupted)
		_ = control.SetWriteDeadline(now)
	})
	n, err := d.call.w.Write(b)
	if !stop() {
		<-interrupted // control must not be used after the handler has returned
	}
	return n, err
}

const (
	// recordBodyBytesMax admits the 1 MiB that a topic accepts by default, in base64 or with every
	// non-ASCII character escaped.
	recordBodyBytesMax = 4 << 20
	// headersMax limits the headers of a record, each of which costs far more than its JSON text.
	headersMax = 10_000
	// idempotencyKeyBytesMax is the longest key that a preview shows whole.
	idempotencyKeyBytesMax = 1024
)

func produceRecord(c *call) (any, error) {
	key, err := idempotencyKey(c.r.Header)
	if err != nil {
		return nil, err
	}
	r := &recordio.Record{Topic: c.r.PathValue("topic"), IdempotencyKey: key}
	if err := c.authorize(kmsg.Produce, acl.Write, acl.Topic(r.Topic)); err != nil {
		return nil, err
	}
	if err := c.withBody(recordBodyBytesMax, func(body []byte) error { return decodeRecord(body, r) }); err != nil {
		return nil, err
	}
	stored, err := c.api.records.Produce(c.ctx, c.recordCaller(), r)
	if err != nil {
		return nil, recordError(err)
	}
	return stored, nil
}

// decodeRecord sets the fields of r that come from the body.
func decodeRecord(text []byte, r *recordio.Record) error {
	// Raw fields are parsed once, however often the body repeats them.
	body := struct {
		Key       json.RawMessage `json:"key"`
		Value     json.RawMessage `json:"value"` // nil if missing, as opposed to null
		Headers   json.RawMessage `json:"headers"`
		Partition *int32          `json:"partition"`
	}{Key: []byte("null")}
	err := decodeObject(text, &body)
	switch {
	case err != nil:
		return err
	case body.Value == nil:
		return badRequest(`invalid body: missing value; write "value": null for a tombstone`)
	case body.Partition != nil && *body.Partition < 0:
		return badRequest("invalid body: partition must be at least 0")
	case body.Headers != nil:
		err = (*recordjson.Headers)(&r.Headers).Parse(body.Headers, headersMax)
	}
	if errors.Is(err, recordjson.ErrTooManyHeaders) {
		return tooLarge(headersMax, "headers")
	}
	r.Partition = body.Partition
	if err = cmp.Or(err, (*recordjson.Bytes)(&r.Key).UnmarshalJSON(body.Key), (*recordjson.Bytes)(&r.Value).UnmarshalJSON(body.Value)); err != nil {
		return badRequest("invalid body: %v", err)
	}
	return nil
}

// idempotencyKey returns the key in the header Idempotency-Key, or "" if there is no such header.
// The IETF draft writes it as a quoted string (RFC 8941), and most clients send it bare.
func idempotencyKey(h http.Header) (string, error) {
	values := h.Values("Idempotency-Key")
	if len(values) == 0 {
		return "", nil
	}
	key, ok := values[0], true
	if strings.HasPrefix(key, `"`) {
		key, ok = unquote(key)
	} else if strings.Contains(key, ",") { // a proxy may join repeated headers
		return "", badRequest("Idempotency-Key has a comma: send one key, and put it in double quotes if the comma belongs to it")
	}
	switch {
	case len(values) > 1:
		return "", badRequest("Idempotency-Key is given more than once")
	case !ok:
		return "", badRequest(`Idempotency-Key is not one quoted string: inside the quotes, only \" and \\ are escapes`)
	case strings.TrimSpace(key) == "":
		return "", badRequest("Idempotency-Key is empty")
	case len(key) > idempotencyKeyBytesMax:
		return "", badRequest("Idempotency-Key has %d bytes: must have at most %d", len(key), idempotencyKeyBytesMax)
	case strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r > '~' }):
		// Clients encode other characters differently, so one key could arrive as two.
		return "", badRequest("Idempotency-Key must be printable ASCII")
	}
	return key, nil
}

// unquote decodes text, which begins with a double quote, if it is exactly one string of RFC 8941.
func unquote(text string) (string, bool) {
	var plain []byte
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '"':
			return string(plain), i == len(text)-1
		case '\\':
			i++
			if i == len(text) || text[i] != '"' && text[i] != '\\' {
				return "", false
			}
		}
		plain = append(plain, text[i])
	}
	return "", false
}

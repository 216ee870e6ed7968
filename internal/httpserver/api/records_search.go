package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/search"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// searchDownloadWeight is how many of downloadsMax the download of a search counts for. It holds
// more memory than that of a value.
const searchDownloadWeight = downloadsMax / search.MatchDownloadsMax

func searchRoutes() []route {
	params := []string{"key", "header", "text", "field", "ignore_case", "partition", "from", "to", "isolation_level", "raw_keys"}
	return []route{
		{http.MethodGet, "/v1/topics/{topic}/search", slices.Concat(params, []string{"limit", "cursor"}), searchRecords},
		{http.MethodGet, "/v1/topics/{topic}/search/download", params, downloadMatches},
	}
}

func searchRecords(c *call) (any, error) {
	limit, err := c.intParam("limit", limitDefault, 1, scan.RecordsMax)
	if err != nil {
		return nil, err
	}
	if c.query.Has("cursor") && c.query.Get("cursor") == "" { // a script's loop would start over for ever
		return nil, searchError(recordio.ErrInvalidCursor)
	}
	q, err := c.search()
	if err != nil {
		return nil, err
	}
	page, err := c.api.searches.Search(c.ctx, c.scanCaller(), q, c.query.Get("cursor"), int(limit))
	if err != nil {
		return nil, searchError(err)
	}
	c.auditSearch(newReading(q.Topic, c.conditions()).addPreviews(page.Records))

	var cursor *string
	if page.Cursor != "" {
		cursor = &page.Cursor
	}
	return struct {
		Records      []*render.Preview `json:"records"`
		Cursor       *string           `json:"cursor"`
		Progress     search.Progress   `json:"progress"`
		ScannedBytes int64             `json:"scanned_bytes"`
		Unexamined   int64             `json:"unexamined"`
		Warnings     []string          `json:"warnings,omitempty"`
		Delays       []string          `json:"delays,omitempty"`
	}{page.Records, cursor, page.Progress, page.ScannedBytes, page.Unexamined, warnings(page.Skipped), warnings(page.Delayed)}, nil
}

// downloadMatches lasts as long as its search does and its client keeps reading.
func downloadMatches(c *call) (any, error) {
	q, err := c.search()
	if err != nil {
		return nil, err
	}
	if err := c.await(c.api.downloads, searchDownloadWeight); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.api.drainer.waiting, cancel)()
	w, begun := flushingWriter{downloadWriter{c, ctx}}, false
	announce := func(matches []*render.Whole) {
		if r := newReading(q.Topic, c.conditions()).addWhole(matches); begun {
			c.auditRead(r)
		} else {
			c.auditSearch(r)
		}
	}
	found, err := c.api.searches.CopyMatches(ctx, c.scanCaller(), q, announce, func() io.Writer {
		begun = true
		c.w.Header().Set("Content-Type", "application/x-ndjson")
		c.w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-matches.jsonl"`, q.Topic))
		_, _ = w.Write(nil) // sends the header; a later write fails if the client has gone
		return w
	})
	if !begun {
		return nil, searchError(err)
	}
	var last []byte
	switch { // strings always encode
	case err != nil:
		e := classify(searchError(err))
		last, _ = recordjson.MarshalLine(map[string]any{"error": map[string]string{"code": e.code, "message": bounded(e.message)}})
	case found.Skipped != nil:
		last, _ = recordjson.MarshalLine(map[string]any{"warnings": warnings(found.Skipped), "unexamined": found.Unexamined})
	}
	if last != nil {
		last = []byte(escape.JSON(string(last[:len(last)-1])) + "\n")
	}
	// Even an empty write renews the deadline for the end of the body.
	if _, writeErr := w.Write(last); err != nil || writeErr != nil {
		panic(http.ErrAbortHandler) // the body gets no last chunk, so clients know that it is cut off
	}
	return nil, nil
}

// flushingWriter sends each write at once, since the next may be a long search away.
type flushingWriter struct{ downloadWriter }

func (f flushingWriter) Write(b []byte) (int, error) {
	n, err := f.downloadWriter.Write(b)
	if err == nil {
		err = http.NewResponseController(f.call.w).Flush()
	}
	return n, err
}

// search parses the parameters that both routes have, and checks the caller's right. Without that
// check, an empty range would be searched without a fetch, and so without READ.
func (c *call) search() (q search.Query, err error) {
	partition, partitionErr := c.intParam("partition", scan.AllPartitions, 0, math.MaxInt32)
	uncommitted, isolationErr := c.readsUncommitted()
	from, fromErr := c.position("from", scan.Start{Kind: scan.StartFirst})
	to, toErr := c.position("to", search.ToEnd)
	ignoreCase, caseErr := c.boolParam("ignore_case")
	schemas, schemasErr := c.schemas()
	if err := cmp.Or(partitionErr, isolationErr, fromErr, toErr, caseErr, schemasErr); err != nil {
		return q, err
	}
	if from.Kind == to.Kind && from.Kind != scan.StartLast && from.N > to.N {
		return q, badRequest("from is after to")
	}
	spec := recordfilter.Spec{Headers: c.query["header"], Fields: c.query["field"], Text: c.query.Get("text"), IgnoreCase: ignoreCase}
	if c.query.Has("key") {
		spec.Key = new(c.query.Get("key"))
	}
	q = search.Query{Topic: c.r.PathValue("topic"), Partition: int32(partition), From: from, To: to, Uncommitted: uncommitted, Owner: OwnerOf(c.caller)}
	q.Schemas = schemas
	if q.Filter, err = recordfilter.New(spec, q.Schemas); err != nil {
		return q, badRequest("%v", err)
	}
	params := maps.Clone(c.query)
	params.Del("cursor")
	params.Del("limit")
	sum := sha256.Sum256([]byte(q.Topic + "?" + params.Encode()))
	copy(q.Fingerprint[:], sum[:])
	q.Connect = func(ctx context.Context) (*adminclient.Client, func(), error) {
		client, release, err := c.api.clients.acquire(ctx, c.caller)
		if err != nil {
			return nil, nil, err
		}
		return (&call{client: client}).admin(), release, nil
	}
	return q, c.authorize(kmsg.Fetch, acl.Read, acl.Topic(q.Topic))
}

// position returns a parameter that is a Position, or fallback if it is absent.
func (c *call) position(name string, fallback scan.Start) (scan.Start, error) {
	if !c.query.Has(name) {
		return fallback, nil
	}
	text := c.query.Get(name)
	if moment, ok := strings.CutPrefix(text, "e@"); ok && name == "to" { // as in `oncemq consume`
		text = "s@" + moment
	}
	if offsetspec.LacksZone(text) { // it would depend on the node that responds
		return fallback, badRequest("invalid value %.100q for %s: the time needs a zone, as in s@2026-01-31T15:04:00Z or s@2026-01-31T15:04:00+01:00", c.query.Get(name), name)
	}
	at, err := recordStart(text, c.api.cfg.Now())
	if err != nil {
		return at, badRequest("invalid value %.100q for %s: must be start, end, an offset, -N for the last N records (at most %d), "+
			"or s@TIME with Unix milliseconds, RFC 3339 or a duration such as -15m or -1d", c.query.Get(name), name, scan.RecordsMax)
	}
	return at, nil
}

func searchError(err error) error {
	switch {
	case errors.Is(err, recordio.ErrInvalidCursor), errors.Is(err, search.ErrOtherSearch):
		return badRequest("%v", err)
	case errors.Is(err, search.ErrStalled):
		return newError(http.StatusServiceUnavailable, "SEARCH_STALLED", "%v", err)
	case errors.Is(err, search.ErrSearchesBusy):
		return newError(http.StatusServiceUnavailable, "TOO_MANY_REQUESTS", "%v: %s", err, sharedlimit.HTTPRequests.Remedy)
	}
	return recordError(err)
}

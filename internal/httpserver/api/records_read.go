package api

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/read"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// waitMillisMax leaves a long poll time for its last fetch within requestTimeout.
	waitMillisMax = 20_000
	// pollPause is how long a long poll leaves its Kafka client to the requests that wait.
	pollPause = time.Second
)

func readRecords(c *call) (any, error) {
	q, err := c.recordQuery()
	if err != nil {
		return nil, err
	}
	var page *read.Page
	err = c.poll(&q, func(caller *scan.Caller) (done bool, err error) {
		if page, err = read.Previews(c.ctx, c.api.source, caller, q); err != nil {
			return false, err
		}
		q.Cursor = page.Cursor
		return len(page.Records) > 0 || page.Incomplete != nil, nil
	})
	if err != nil {
		return nil, recordError(adminclient.AboutTopic(err, kmsg.ACLOperationRead, q.Topic))
	}
	c.auditRead(newReading(q.Topic, "").addPreviews(page.Records))
	return struct {
		Records  []*render.Preview `json:"records"`
		Cursor   string            `json:"cursor"`
		More     bool              `json:"more"`
		Warnings []string          `json:"warnings,omitempty"`
	}{page.Records, page.Cursor.String(), page.More, warnings(page.Incomplete)}, nil
}

// poll calls read until that is done or q.Wait has passed, and keeps q.Wait at what is left. While
// other requests wait for a Kafka client, it waits without one. A stopping node ends the wait.
func (c *call) poll(q *read.Query, attempt func(*scan.Caller) (done bool, err error)) error {
	caller, end := c.scanCaller(), c.api.cfg.Now().Add(q.Wait)
	yield := func() bool { return c.api.drainer.stopping() || c.api.clients.turns.Contended() }
	for {
		if err := c.awaitClient(); err != nil {
			return err
		}
		caller.Client, q.Wait, q.Yield = c.admin(), end.Sub(c.api.cfg.Now()), yield
		done, err := attempt(caller)
		left := end.Sub(c.api.cfg.Now())
		if err != nil || done || left <= 0 || c.api.drainer.stopping() {
			return err
		}
		c.release()
		if !delay.Sleep(c.ctx, min(left, pollPause)) {
			return nil
		}
	}
}

func (c *call) recordQuery() (q read.Query, err error) {
	partition, partitionErr := c.intParam("partition", scan.AllPartitions, 0, math.MaxInt32)
	limit, limitErr := c.intParam("limit", limitDefault, 1, scan.RecordsMax)
	wait, waitErr := c.intParam("wait_ms", 0, 0, waitMillisMax)
	uncommitted, isolationErr := c.readsUncommitted()
	schemas, schemasErr := c.schemas()
	if err := cmp.Or(partitionErr, limitErr, waitErr, isolationErr, schemasErr); err != nil {
		return q, err
	}
	q = read.Query{Topic: c.r.PathValue("topic"), Partition: int32(partition), Limit: int(limit), Wait: time.Duration(wait) * time.Millisecond}
	q.Uncommitted, q.Schemas = uncommitted, schemas
	switch {
	case c.query.Has("cursor") && c.query.Has("from"):
		return q, badRequest("cursor and from exclude each other")
	case c.query.Has("from"):
		q.Start, err = recordStart(c.query.Get("from"), c.api.cfg.Now())
	case c.query.Has("cursor"):
		if q.Cursor, err = read.ParseCursor(c.query.Get("cursor")); err == nil && c.query.Has("partition") && q.Cursor.Partition() != q.Partition {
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

// schemas returns the node's decoder, which may be nil, adjusted to the parameter raw_keys.
func (c *call) schemas() (*schemaregistry.Decoder, error) {
	if raw, err := c.boolParam("raw_keys"); !raw {
		return c.api.cfg.Schemas, err
	}
	return c.api.cfg.Schemas.WithRawKeys(), nil
}

// recordStart parses the parameter from.
func recordStart(text string, now time.Time) (scan.Start, error) {
	if strings.EqualFold(text, "start") {
		return scan.Start{Kind: scan.StartFirst}, nil
	}
	// The plus sign of a zone arrives as a space unless the client has escaped it.
	r, err := offsetspec.ParseStart(strings.ReplaceAll(text, " ", "+"), now)
	offset, named := r.Offset()
	last, fromEnd := r.Last()
	switch {
	case err != nil || last > scan.RecordsMax:
		return scan.Start{}, fmt.Errorf("invalid value %.100q for from: must be start, end, an offset, -N for the last N records (at most %d), "+
			"or s@TIME with Unix milliseconds, RFC 3339 or a duration such as -15m or -1d", text, scan.RecordsMax)
	case named:
		return scan.Start{Kind: scan.StartOffset, N: offset}, nil
	case fromEnd:
		return scan.Start{Kind: scan.StartLast, N: last}, nil
	case !r.From.IsZero():
		return scan.Start{Kind: scan.StartTime, N: max(r.From.UnixMilli(), 0)}, nil
	}
	return scan.Start{Kind: scan.StartFirst}, nil
}

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const linesType = "application/x-ndjson"

const (
	// The limits of a batch. The one on headers is for all its records together.
	batchBodyBytesMax, batchRecordsMax, batchHeadersMax = 8 << 20, 50_000, 250_000
	// A batch reserves batchCopies of its body twice. The first is for the body as received and as
	// decoded. The second is for decoding, and then for Kafka batches and requests, and comes with
	// these many bytes for each record and header.
	batchCopies, batchRecordBytes, batchHeaderBytes = 2, 336, 96
	// responseChunkBytes is how much of a batch's response is in memory. All of it can be far larger
	// than the request.
	responseChunkBytes = 32 << 10
)

func produceBatch(c *call) (any, error) {
	if len(c.r.Header.Values("Idempotency-Key")) > 0 {
		return nil, badRequest("Idempotency-Key does not apply to a batch: give each record an idempotency_key")
	}
	topic := c.r.PathValue("topic")
	if err := c.authorize(kmsg.Produce, acl.Write, acl.Topic(topic)); err != nil {
		return nil, err
	}
	d, err := c.readBatch()
	if err != nil {
		return nil, err
	}
	if err := d.encoding.apply(c.ctx, d.records); err != nil {
		return nil, err
	}

	began := c.api.cfg.Now()
	results, err := c.api.writer.Produce(c.ctx, c.produceCaller(), topic, d.records)
	if err != nil {
		return nil, recordError(err)
	}
	c.leave()

	s := summarize(results)
	s.warnings, s.encoding = d.warnings, d.encoding

	// A batch that has spent most of its time in an upload or a queue can succeed on a retry.
	outOfTime := errors.Is(c.ctx.Err(), context.DeadlineExceeded) && s.unfinished > 0 && s.unfinished < len(results)
	if outOfTime && c.api.cfg.Now().Sub(began) > requestTimeout/2 {
		s.tooSlow = fmt.Sprintf("the batch did not finish within %v, and all of it would take as long again: "+
			"send only the failed records, or smaller batches", requestTimeout)
	}
	writeResults(c.w, topic, s, results)
	return nil, nil
}

// readBatch returns the records in the body, and reserves their memory until the call ends.
func (c *call) readBatch() (*recordDecoder, error) {
	d, err := c.newRecordDecoder()
	if err != nil {
		return nil, err
	}
	kind, err := c.mediaType(jsonType, linesType, "application/jsonl")
	if err != nil {
		return nil, err
	}
	body, err := c.readBody(batchBodyBytesMax, batchCopies)
	if err != nil {
		return nil, err
	}
	// Upper bounds: each record has a brace and perhaps a line, and each header has a comma.
	records := min(bytes.Count(body, []byte("{")), batchRecordsMax)
	if lines := bytes.Count(body, []byte("\n")); kind != jsonType && lines > 0 {
		records = min(records, lines+1)
	}
	headers := min(countItems(body), batchHeadersMax)
	// A turn of the whole queue would let one stalled batch stop all others. The price is that the
	// largest batch holds about a third more than it reserves. A batch takes no turn of api.decoding,
	// where every single record would wait for it.
	need := int64(batchCopies*len(body) + batchRecordBytes*records + batchHeaderBytes*headers)
	if err := c.await(c.api.batches, min(need, c.api.batches.Allowance())); err != nil {
		return nil, err
	}
	if body, err = toUTF8(body); err != nil {
		return nil, err
	}
	d.records = make([]produce.Record, 0, records)
	if kind == jsonType {
		err = d.object(body)
	} else {
		err = d.lines(body)
	}
	return d, invalidRecords(err)
}

// summary counts the results of a batch.
type summary struct {
	stored, duplicates, failed int
	// These are among the duplicates.
	conflicts, conflictsUnknown int
	firstFailure                int
	// unprotected means that sending the batch again would repeat a record that is or may be stored.
	unprotected bool
	// These mean that some record has ErrOutcomeUnknown or ErrNotStored.
	unknown, notStored bool
	unfinished         int // the number of those records
	// tooSlow, if not empty, says what to do about a batch that ran out of time while it made progress.
	// A retry of the whole body would spend its time on the same records, and never reach the rest.
	tooSlow string
	// warnings are about the body.
	warnings []string
	encoding encoding
}

func summarize(results []produce.Result) (s summary) {
	for i := range results {
		switch r := &results[i]; {
		case r.Err != nil:
			s.failed++
			if s.failed == 1 {
				s.firstFailure = i
			}
			switch {
			case errors.Is(r.Err, recordclient.ErrOutcomeUnknown):
				s.unknown = true
				s.unprotected = s.unprotected || !r.Deduplicated
				s.unfinished++
			case errors.Is(r.Err, produce.ErrNotStored):
				s.notStored = true
				s.unfinished++
			}
		case r.Duplicate:
			s.duplicates++
			if r.Conflict {
				s.conflicts++
			}
			if r.ConflictUnknown {
				s.conflictsUnknown++
			}
		default:
			s.stored++
			s.unprotected = s.unprotected || !r.Deduplicated
		}
	}
	return s
}

// status is 200 only without failures, because a script may check nothing else. Clients such as
// curl --retry send the whole body again after a 5xx, so that is used only where it can help and
// cannot store a record twice.
func (s summary) status() int {
	switch {
	case s.failed == 0:
		return http.StatusOK
	case s.unprotected, s.tooSlow != "":
	case s.unknown:
		return http.StatusGatewayTimeout
	case s.notStored:
		return http.StatusServiceUnavailable
	}
	return http.StatusUnprocessableEntity
}

// appendCounts appends the counts as fields of an object.
func (s summary) appendCounts(dst []byte) []byte {
	conflicts := strconv.Itoa(s.conflicts)
	if s.conflicts == 0 && s.conflictsUnknown > 0 { // a script takes 0 for proof that nothing is lost
		conflicts = "null"
	}

	dst = fmt.Appendf(dst, `"stored":%d,"duplicates":%d,"conflicts":%s,`, s.stored, s.duplicates, conflicts)
	if s.conflictsUnknown > 0 {
		dst = fmt.Appendf(dst, `"conflicts_unknown":%d,`, s.conflictsUnknown)
	}
	return fmt.Appendf(dst, `"failed":%d`, s.failed)
}

// writeResults sends the response to a batch.
func writeResults(w http.ResponseWriter, topic string, s summary, results []produce.Result) {
	out := []byte("{")
	if s.failed > 0 {
		message := fmt.Sprintf("%d of %d records failed, the first at index %d: %v", s.failed, len(results), s.firstFailure, results[s.firstFailure].Err)
		if s.tooSlow != "" {
			message += "; " + s.tooSlow
		}
		out = append(appendError(out, "BATCH_INCOMPLETE", message), ',')
	}
	if len(s.warnings) > 0 {
		out = append(appendJSON(append(out, `"warnings":`...), s.warnings), ',')
	}
	if s.encoding.Key != nil {
		out = append(appendJSON(append(out, `"key_schema":`...), s.encoding.Key), ',')
	}
	if s.encoding.Value != nil {
		out = append(appendJSON(append(out, `"value_schema":`...), s.encoding.Value), ',')
	}
	out = append(s.appendCounts(out), `,"results":[`...)
	w.Header().Set("Content-Type", jsonType)
	if s.status() == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(s.status())
	quotedTopic := appendJSON(nil, topic)
	for i := range results {
		if i > 0 {
			out = append(out, ',')
		}
		if r := &results[i]; r.Err != nil {
			e := classify(recordError(r.Err))
			out = append(appendError(append(out, '{'), e.code, e.message), '}')
		} else {
			out = appendStored(out, quotedTopic, r)
		}
		if len(out) >= responseChunkBytes {
			if _, err := w.Write(out); err != nil {
				return // the client has gone
			}
			out = out[:0]
		}
	}
	_, _ = w.Write(append(out, "]}\n"...)) // the client has gone
}

// appendStored is a fast path for appendJSON of r.Stored.
func appendStored(dst, quotedTopic []byte, r *produce.Result) []byte {
	dst = append(append(dst, `{"topic":`...), quotedTopic...)
	dst = strconv.AppendInt(append(dst, `,"partition":`...), int64(r.Partition), 10)
	if dst = append(dst, `,"offset":`...); r.Offset >= 0 {
		dst = strconv.AppendInt(dst, r.Offset, 10)
	} else {
		dst = append(dst, "null"...)
	}
	if dst = strconv.AppendBool(append(dst, `,"duplicate":`...), r.Duplicate); r.Conflict {
		dst = append(dst, `,"conflict":true`...)
	}
	if r.ConflictUnknown {
		dst = append(dst, `,"conflict_unknown":true`...)
	}
	return append(dst, '}')
}

// appendError appends the field error of an object.
func appendError(dst []byte, code, message string) []byte {
	return appendJSON(append(dst, `"error":`...), map[string]string{"code": code, "message": bounded(message)})
}

// appendJSON appends a value that always encodes, escaped as by writeJSON.
func appendJSON(dst []byte, value any) []byte {
	text, _ := json.Marshal(value)
	return append(dst, escape.JSON(string(text))...)
}

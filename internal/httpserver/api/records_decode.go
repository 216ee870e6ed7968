package api

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// recordDecoder collects the records of a body, which may alias its text.
type recordDecoder struct {
	// keepPartitions means that a record that was read from a topic goes to the same partition.
	keepPartitions bool
	// encoding is applied once all records are decoded.
	encoding encoding

	records  []produce.Record
	headers  int
	warnings []string
	// warnedOfSeconds limits that warning to one.
	warnedOfSeconds bool
}

// newRecordDecoder returns a decoder with the call's parameters.
func (c *call) newRecordDecoder() (*recordDecoder, error) {
	keep, err := c.boolParam("keep_partitions")
	if err != nil {
		return nil, err
	}
	encoding, err := c.encoding()
	return &recordDecoder{keepPartitions: keep, encoding: encoding}, err
}

// add appends the record in text, within the limits of a batch.
func (d *recordDecoder) add(text []byte) error {
	var parsed recordjson.Record
	if err := recordjson.ParseRecord(text, headersMax, &parsed); err != nil {
		return err
	}
	partition, err := parsed.Partition()
	if err != nil {
		return err
	}
	if parsed.Copied && !d.keepPartitions { // this topic may have another number of partitions
		partition = nil
	}

	d.headers += len(parsed.Headers)
	switch {
	case len(d.records) == batchRecordsMax:
		return tooLarge(batchRecordsMax, "records")
	case d.headers > batchHeadersMax:
		return tooLarge(batchHeadersMax, "headers")
	}

	if ts := parsed.Timestamp; ts != nil && recordjson.LooksLikeSeconds(*ts) && !d.warnedOfSeconds {
		d.warnedOfSeconds = true
		d.warnings = append(d.warnings, fmt.Sprintf(
			"ts %d is in 1970: ts is in milliseconds, not seconds", *ts))
	}
	d.records = append(d.records, produce.Record{
		Partition:      partition,
		Key:            parsed.Key,
		Value:          parsed.Value,
		Headers:        parsed.Headers,
		Timestamp:      parsed.Timestamp,
		IdempotencyKey: parsed.IdempotencyKey,
	})
	return nil
}

// invalidRecords returns the response to an error of a recordDecoder, or nil for none.
func invalidRecords(err error) error {
	switch own, _ := errors.AsType[*httpError](err); {
	case err == nil:
		return nil
	case own != nil:
		return own
	case errors.Is(err, recordjson.ErrTooManyHeaders):
		return newError(http.StatusRequestEntityTooLarge, kerr.MessageTooLarge.Message, "%v: the limit is %d in a record", err, headersMax)
	}
	return badRequest("invalid body: %v", err)
}

// lines decodes JSON Lines.
func (d *recordDecoder) lines(text []byte) error {
	end := []byte("\n")
	if !bytes.Contains(text, end) {
		end = []byte("\r")
	}

	number, incomplete := 0, false
	for line := range bytes.SplitSeq(text, end) {
		number++
		line = recordjson.TrimLine(line)
		if len(line) == 0 {
			continue
		}

		if err := d.add(line); errors.Is(err, recordjson.ErrDownloadWarnings) {
			incomplete = true
		} else if err != nil {
			return fmt.Errorf("line %d: %w", number, explainLine(line, err))
		}
	}

	if len(d.records) == 0 { // more likely a missing file or a failed pipeline than an intention
		return errors.New("no records")
	}
	if incomplete {
		d.warnings = append(d.warnings, recordjson.ErrDownloadWarnings.Error())
	}
	return nil
}

// explainLine adds the usual cause to the error of a line.
func explainLine(line []byte, err error) error {
	var hint string
	switch batch, _ := recordjson.IsBatch(line); {
	case batch:
		hint = `send {"records": [...]} as ` + jsonType
	case errors.Is(err, recordjson.ErrTrailingData):
		hint = "each record needs a line of its own; curl keeps line ends with --data-binary, but not with -d"
	case errors.Is(err, recordjson.ErrNotAnObject):
		hint = "each line must have one whole record, as `jq -c` writes it"
	default:
		return err
	}
	return fmt.Errorf("%w: %s", err, hint)
}

// object decodes {"records": [...]}.
func (d *recordDecoder) object(text []byte) error {
	if batch, _ := recordjson.IsBatch(text); !batch {
		return fmt.Errorf(`must be {"records": [...]}, or JSON Lines with Content-Type %s`, linesType)
	}
	return recordjson.SplitBatch(text, d.add)
}

package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

var errNotAnObject = errors.New("a record must be a JSON object")

// decodeRecord sets r from a JSON object that has passed recordjson.CheckText. It defines what a
// record is, and explains why a text is none.
func decodeRecord(text []byte, r *produce.Record) error {
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		return errNotAnObject
	}
	// Raw fields are parsed once, however often the text repeats them.
	fields := struct {
		Key            json.RawMessage `json:"key"`
		Value          json.RawMessage `json:"value"` // nil if missing, as opposed to null
		Headers        json.RawMessage `json:"headers"`
		Partition      *int32          `json:"partition"`
		IdempotencyKey *string         `json:"idempotency_key"`
	}{Key: []byte("null")}
	err := unmarshalStrict(text, &fields)
	*r = produce.Record{Partition: fields.Partition}
	switch {
	case err != nil && strings.HasPrefix(err.Error(), "unknown field"): // package json has no type for it
		return fmt.Errorf(`%.200w: put your data in "value"; the other fields are "key", "headers", "partition" and, in a batch, "idempotency_key"`, err)
	case err != nil:
		return err
	case fields.Value == nil:
		return errors.New(`missing value; write "value": null for a tombstone`)
	case fields.Partition != nil && *fields.Partition < 0:
		return errors.New("partition must be at least 0")
	case fields.Headers != nil:
		err = (*recordjson.Headers)(&r.Headers).Parse(fields.Headers, headersMax)
	}
	if fields.IdempotencyKey != nil {
		r.IdempotencyKey = []byte(*fields.IdempotencyKey)
		err = cmp.Or(err, checkIdempotencyKey(r.IdempotencyKey))
	}
	return cmp.Or(err, (*recordjson.Bytes)(&r.Key).UnmarshalJSON(fields.Key), (*recordjson.Bytes)(&r.Value).UnmarshalJSON(fields.Value))
}

func checkIdempotencyKey(key []byte) error {
	switch {
	case len(bytes.TrimSpace(key)) == 0:
		return errors.New("idempotency_key is empty")
	case len(key) > idempotencyKeyBytesMax:
		return fmt.Errorf("idempotency_key has %d bytes: must have at most %d", len(key), idempotencyKeyBytesMax)
	}
	return nil
}

// invalidRecord returns the response to an error of decodeRecord, or nil for none. place is empty or
// ends with a separator.
func invalidRecord(place string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, recordjson.ErrTooManyHeaders):
		return newError(http.StatusRequestEntityTooLarge, kerr.MessageTooLarge.Message, "%sthe record exceeds the limit of %d headers", place, headersMax)
	}
	return badRequest("invalid body: %s%v", place, err)
}

// batchDecoder collects the records of a batch, which may alias its text.
type batchDecoder struct {
	records []produce.Record
	headers int
}

// add appends a record within the limits.
func (d *batchDecoder) add(r *produce.Record) error {
	d.headers += len(r.Headers)
	switch {
	case len(d.records) == batchRecordsMax:
		return tooLarge(batchRecordsMax, "records")
	case d.headers > batchHeadersMax:
		return tooLarge(batchHeadersMax, "headers")
	}
	d.records = append(d.records, *r)
	return nil
}

// decodeChecked is decodeRecord for a text that has not been checked.
func decodeChecked(text []byte, r *produce.Record) error {
	if err := recordjson.CheckText(text); err != nil {
		return err
	}
	return decodeRecord(text, r)
}

// decodeFirst decodes the record at the start of text, and returns its length.
func decodeFirst(text []byte, r *produce.Record) (int, error) {
	if size := scanRecord(text, r); size > 0 {
		return size, nil
	}
	var raw json.RawMessage
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&raw); err != nil {
		return 0, err
	}
	return len(raw), decodeChecked(raw, r)
}

// lines decodes JSON Lines.
func (d *batchDecoder) lines(text []byte) error {
	end := []byte("\n")
	if !bytes.Contains(text, end) {
		end = []byte("\r")
	}
	var r produce.Record
	number := 0
	for line := range bytes.SplitSeq(text, end) {
		// Files that were joined have a byte order mark at the start of each.
		if number, line = number+1, bytes.TrimSpace(bytes.TrimPrefix(line, []byte(textfile.BOM))); len(line) == 0 {
			continue
		}
		if scanRecord(line, &r) != len(line) {
			if err := decodeChecked(line, &r); err != nil {
				return invalidRecord(fmt.Sprintf("line %d: ", number), explainLine(line, err))
			}
		}
		if err := d.add(&r); err != nil {
			return err
		}
	}
	if len(d.records) == 0 { // more likely a missing file or a failed pipeline than an intention
		return badRequest("invalid body: no records")
	}
	return nil
}

// explainLine adds the usual cause to the error of a line.
func explainLine(line []byte, err error) error {
	var hint string
	switch _, wrapped := cutTokens(line, "{", `"records"`); {
	case wrapped:
		hint = `send {"records": [...]} as ` + jsonType
	case errors.Is(err, errTrailingData):
		hint = "each record needs a line of its own; curl keeps line ends with --data-binary, but not with -d"
	case errors.Is(err, errNotAnObject) || string(line) == "{":
		hint = "each line must have one whole record, as `jq -c` writes it"
	default:
		return err
	}
	return fmt.Errorf("%w: %s", err, hint)
}

// object decodes {"records": [...]}.
func (d *batchDecoder) object(text []byte) error {
	rest, ok := cutTokens(text, "{", `"records"`, ":", "[")
	if !ok {
		return badRequest(`invalid body: must be {"records": [...]}, or JSON Lines with Content-Type %s`, linesType)
	}
	invalid := func(at []byte, err error) error {
		line := 1 + bytes.Count(text[:len(text)-len(at)], []byte("\n"))
		return invalidRecord(fmt.Sprintf("records[%d] on line %d: ", len(d.records), line), err)
	}
	var r produce.Record
	for {
		if after, ended := cutTokens(rest, "]"); ended {
			if after, ok = cutTokens(after, "}"); !ok || len(after) > 0 {
				return badRequest("invalid body: only } may follow the array of records")
			}
			return nil
		}
		if len(d.records) > 0 {
			if rest, ok = cutTokens(rest, ","); !ok {
				return invalid(rest, errors.New("expected a comma or ] after the previous record"))
			}
		}
		size, err := decodeFirst(rest, &r)
		if err != nil {
			return invalid(rest, err)
		}
		if err := d.add(&r); err != nil {
			return err
		}
		rest = rest[size:]
	}
}

// cutTokens returns text after the tokens and the white space around them, or from where they differ.
func cutTokens(text []byte, tokens ...string) (rest []byte, found bool) {
	for _, token := range tokens {
		if text = skipSpace(text); len(text) < len(token) || string(text[:len(token)]) != token {
			return text, false
		}
		text = text[len(token):]
	}
	return skipSpace(text), true
}

func skipSpace(text []byte) []byte {
	for len(text) > 0 && (text[0] == ' ' || text[0] == '\n' || text[0] == '\r' || text[0] == '\t') {
		text = text[1:]
	}
	return text
}

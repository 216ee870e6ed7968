package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/security/acl"
)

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

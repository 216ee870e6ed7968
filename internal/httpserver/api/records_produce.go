package api

import (
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const (
	// recordBodyBytesMax admits the 1 MiB that a topic accepts by default, in base64 or with every
	// non-ASCII character escaped.
	recordBodyBytesMax = 4 << 20
	// headersMax limits the headers of a record, each of which costs far more than its JSON text.
	headersMax = 10_000
)

// produceRecord produces a batch of one record.
func produceRecord(c *call) (any, error) {
	key, err := idempotencyKey(c.r.Header)
	if err != nil {
		return nil, err
	}
	topic := c.r.PathValue("topic")
	if err := c.authorize(kmsg.Produce, acl.Write, acl.Topic(topic)); err != nil {
		return nil, err
	}

	d, err := c.newRecordDecoder()
	if err != nil {
		return nil, err
	}
	if err := c.withBody(recordBodyBytesMax, func(body []byte) error { return invalidRecords(d.add(body)) }); err != nil {
		return nil, err
	}
	if err := d.encoding.apply(c.ctx, d.records); err != nil {
		return nil, err
	}
	switch r := &d.records[0]; {
	case key == "":
	case r.IdempotencyKey != nil && string(r.IdempotencyKey) != key:
		return nil, badRequest("the header Idempotency-Key differs from the field idempotency_key: send only one")
	default:
		r.IdempotencyKey = []byte(key)
	}

	results, err := c.api.writer.Produce(c.ctx, c.produceCaller(), topic, d.records)
	if err == nil {
		err = results[0].Err
	}
	if err != nil {
		return nil, recordError(err)
	}
	return struct {
		*recordclient.Stored
		encoding
		Warnings []string `json:"warnings,omitempty"`
	}{results[0].Stored(topic), d.encoding, d.warnings}, nil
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
	case len(key) > recordjson.IdempotencyKeyBytesMax:
		return "", badRequest("Idempotency-Key has %d bytes: must have at most %d", len(key), recordjson.IdempotencyKeyBytesMax)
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

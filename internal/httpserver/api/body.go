package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/text/transform"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

const jsonType = "application/json"

const (
	// bodyTimeout is how long a client may take to send its body once the node reads it.
	bodyTimeout = 10 * time.Second
	// headBytes of a body are read without a reservation. An ordinary body ends within them, so its
	// size is known even without Content-Length, and a slow sender holds no budget.
	headBytes = 4 << 10
	// Larger bodies than this have their own budget, so that no ordinary one waits behind them.
	smallBodyBytesMax = 64 << 10
	// A request holds at most bodyCopies times its body: the body, its decoded form and the Kafka
	// request. Decoding needs decodingCopies more, and itemBytes for each element or field.
	bodyCopies, decodingCopies, itemBytes = 4, 4, 128
	// itemsMax limits the elements and fields of a body. It admits the offsets of 100,000 partitions.
	itemsMax = 250_000
)

func tooLarge(limit int64, unit string) error {
	return newError(http.StatusRequestEntityTooLarge, "MESSAGE_TOO_LARGE", "the body exceeds the limit of %d %s", limit, unit)
}

// decode reads the body, which must be one JSON object of at most bytesMax bytes.
func (c *call) decode(into any, bytesMax int64) error {
	return c.withBody(bytesMax, func(body []byte) error {
		if countItems(body) > itemsMax {
			return tooLarge(itemsMax, "elements and fields")
		}
		return decodeObject(body, into)
	})
}

// countItems estimates the elements and fields of a JSON text without parsing it.
func countItems(text []byte) int { return bytes.Count(text, []byte(",")) + 1 }

// mediaType returns the body's media type if it is one of allowed. None of those may be a type that
// a form on another site can send.
func (c *call) mediaType(allowed ...string) (string, error) {
	kind, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type"))
	if !slices.Contains(allowed, kind) {
		return "", newError(http.StatusUnsupportedMediaType, "UNSUPPORTED_MEDIA_TYPE", "Content-Type must be %s", strings.Join(allowed, " or "))
	}
	return kind, nil
}

// withBody calls decode with a JSON body in UTF-8, once there is memory for both.
func (c *call) withBody(bytesMax int64, decode func(body []byte) error) error {
	if _, err := c.mediaType(jsonType); err != nil {
		return err
	}
	body, err := c.readBody(bytesMax, bodyCopies)
	if err != nil {
		return err
	}
	release, err := awaitTurn(c.ctx, c.api.decoding, c.caller, int64(decodingCopies*len(body)+itemBytes*countItems(body)))
	if err != nil {
		return err
	}
	defer release()
	if body, err = toUTF8(body); err != nil {
		return err
	}
	if err := recordjson.CheckText(body); err != nil {
		return badRequest("invalid body: %v", err)
	}
	return decode(body)
}

// toUTF8 undoes the byte order mark or the UTF-16 that Windows tools write.
func toUTF8(body []byte) ([]byte, error) {
	if bytes.HasPrefix(body, []byte(`{"`)) {
		return body, nil // saves a copy
	}
	text, _, err := transform.Bytes(textfile.NewDecoder(), body)
	if err != nil {
		return nil, badRequest("invalid body: %v", err)
	}
	return text, nil
}

// readBody returns the body, and reserves memory for that many copies of it until the call ends. A
// body of unknown size, such as a compressed one, is taken for a small one until it proves larger.
func (c *call) readBody(bytesMax, copies int64) (body []byte, err error) {
	if c.r.ContentLength > bytesMax {
		return nil, tooLarge(bytesMax, "bytes")
	}
	source, length, err := c.plainBody(bytesMax)
	if err != nil {
		return nil, err
	}
	if body, err = c.readUpTo(source, nil, headBytes); err != nil {
		return nil, err
	}
	if len(body) < headBytes {
		return body, c.await(c.api.smallBodies, copies*int64(len(body)))
	}
	sizes := []int64{length}
	if length < 0 {
		sizes = slices.Compact([]int64{min(smallBodyBytesMax, bytesMax), bytesMax})
	}
	for _, size := range sizes {
		budget := c.api.smallBodies
		if size > smallBodyBytesMax {
			budget = c.api.largeBodies
		}
		if err := c.await(budget, copies*size); err != nil {
			return nil, err
		}
		if body, err = c.readUpTo(source, body, size+1); err != nil || int64(len(body)) <= size {
			return body, err
		}
	}
	if _, compressed := source.(*gzipBody); compressed {
		return nil, tooLarge(bytesMax, "bytes after decompression")
	}
	return nil, tooLarge(bytesMax, "bytes")
}

// readUpTo continues a body that begins with start, until its end or until it has size bytes.
func (c *call) readUpTo(source io.Reader, start []byte, size int64) ([]byte, error) {
	control := http.NewResponseController(c.w)
	_ = control.SetReadDeadline(c.api.cfg.Now().Add(bodyTimeout)) // else the read fails too
	body := bytes.NewBuffer(append(make([]byte, 0, max(min(size, c.r.ContentLength), 0)+bytes.MinRead), start...))

	interrupted := make(chan struct{})
	stop := context.AfterFunc(c.api.drainer.waiting, func() {
		defer close(interrupted)
		_ = control.SetReadDeadline(c.api.cfg.Now())
	})
	_, err := body.ReadFrom(io.LimitReader(source, size-int64(len(start))))
	if !stop() {
		<-interrupted // control must not be used after the handler has returned
		return nil, errShuttingDown
	}
	if invalid, ok := errors.AsType[*httpError](err); ok {
		return nil, invalid
	}
	if err != nil {
		// the client may retry a body that was too slow or cut off
		return nil, newError(http.StatusRequestTimeout, "BODY_INCOMPLETE", "read the body: %v", err)
	}
	// After the body's end, net/http would take an earlier timeout for a hang-up.
	deadline, _ := c.ctx.Deadline()
	_ = control.SetReadDeadline(deadline.Add(time.Second))
	return body.Bytes(), nil
}

// discardBody reads what is left of a rejected request. Otherwise net/http would close the
// connection, and a client that is still sending would miss the response.
func discardBody(r *http.Request) {
	if r.Header.Get("Expect") == "" {
		_, _ = io.CopyN(io.Discard, r.Body, 2*batchBodyBytesMax)
	}
}

// decodeObject decodes exactly one JSON object without unknown fields.
func decodeObject(body []byte, into any) error {
	if !bytes.HasPrefix(bytes.TrimSpace(body), []byte("{")) {
		return badRequest("the body must be a JSON object")
	}
	if err := recordjson.UnmarshalStrict(body, into); err != nil {
		return badRequest("invalid body: %v", err)
	}
	return nil
}

// configText is the value of a setting. A number or boolean stands for its JSON text.
type configText string

// of returns the value for the named setting as a command would send it, or nil for null.
func (v *configText) of(name string) *string {
	if v == nil {
		return nil
	}
	normalized, err := settings.Normalize(name, string(*v))
	if err != nil {
		return (*string)(v) // the broker says what is valid
	}
	return &normalized
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *configText) UnmarshalJSON(text []byte) error {
	if strings.IndexByte(`"[{`, text[0]) >= 0 {
		return json.Unmarshal(text, (*string)(v))
	}
	*v = configText(text)
	// Some encoders write a whole number as 86400000.0 or 8.64e7, which no integer setting accepts.
	if n, err := strconv.ParseFloat(string(text), 64); err == nil && math.Abs(n) < 1<<53 && n == math.Trunc(n) {
		*v = configText(strconv.FormatInt(int64(n), 10))
	}
	return nil
}

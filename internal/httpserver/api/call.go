package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// partialTimeout limits the wait for values that a response can do without.
	partialTimeout = 3 * time.Second
	// The number of items on a page.
	limitDefault, limitMax = 100, 1000
)

// call is a request in flight.
type call struct {
	api    *API
	ctx    context.Context // ends after requestTimeout, at Close, or when the client hangs up
	w      http.ResponseWriter
	r      *http.Request
	caller *request.Session
	query  url.Values
	status int // of a successful response
	// client belongs to this call until it returns, and then serves the caller's next one. So a
	// handler only sends requests with it, and neither produces nor consumes.
	client *kgo.Client
	// releaseClient gives up client early, and with it the call's place among the requests in flight.
	releaseClient func()
}

// admin returns the client with timeouts at which an unreachable leader costs about partialTimeout.
func (c *call) admin() *adminclient.Client {
	return adminclient.New(c.client, adminclient.Timeouts{Request: partialTimeout, Leader: partialTimeout / 2, Retry: partialTimeout / 6})
}

// local returns this node.
func (c *call) local() *kgo.Broker { return c.client.SeedBrokers()[0] }

// partial returns the context for values that stay null if a node does not respond.
func (c *call) partial() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, partialTimeout)
}

// parseQuery rejects parameters that are not allowed or given twice.
func parseQuery(raw string, allowed []string) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, badRequest("invalid query: %v", err)
	}
	for name, values := range query {
		if !slices.Contains(allowed, name) {
			return nil, badRequest("unknown parameter %.100q", name)
		}
		if len(values) > 1 {
			return nil, badRequest("parameter %s is given more than once", name)
		}
	}
	return query, nil
}

// intParam returns a query parameter from least to most, or fallback if it is absent.
func (c *call) intParam(name string, fallback, least, most int64) (int64, error) {
	if !c.query.Has(name) {
		return fallback, nil
	}
	n, err := strconv.ParseInt(c.query.Get(name), 10, 64)
	if err != nil || n < least || n > most {
		return 0, badRequest("invalid value %.100q for %s: must be from %d to %d", c.query.Get(name), name, least, most)
	}
	return n, nil
}

// boolParam returns a query parameter, or false if it is absent.
func (c *call) boolParam(name string) (bool, error) {
	text := c.query.Get(name)
	if c.query.Has(name) && text != "true" && text != "false" {
		return false, badRequest("invalid value %.100q for %s: must be true or false", text, name)
	}
	return text == "true", nil
}

// page selects a part of a list.
type page struct{ offset, limit int }

// page returns the parameters offset and limit.
func (c *call) page() (page, error) {
	offset, err := c.intParam("offset", 0, 0, math.MaxInt32)
	if err != nil {
		return page{}, err
	}
	limit, err := c.intParam("limit", limitDefault, 1, limitMax)
	return page{int(offset), int(limit)}, err
}

// paged returns the items on a page. The result is never nil, which JSON would show as null.
func paged[T any](p page, all []T) []T {
	all = all[min(p.offset, len(all)):]
	return append([]T{}, all[:min(p.limit, len(all))]...)
}

// decode reads the body, which must be one JSON object of at most bytesMax bytes. The content type
// is required because a form on another site cannot send it.
func (c *call) decode(into any, bytesMax int64) error {
	if kind, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type")); kind != "application/json" {
		return newError(http.StatusUnsupportedMediaType, "UNSUPPORTED_MEDIA_TYPE", "Content-Type must be application/json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, bytesMax))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return newError(http.StatusRequestEntityTooLarge, "MESSAGE_TOO_LARGE", "the body exceeds the limit of %d bytes", bytesMax)
	}
	if err != nil { // the client may retry a body that was too slow or cut off
		return newError(http.StatusRequestTimeout, "BODY_INCOMPLETE", "read the body: %v", err)
	}
	if body, err = textfile.Decode(body); err == nil { // Windows tools write a BOM or UTF-16
		err = recordjson.CheckText(body)
	}
	if err != nil {
		return badRequest("invalid body: %v", err)
	}
	if body = bytes.TrimSpace(body); !bytes.HasPrefix(body, []byte("{")) {
		return badRequest("the body must be a JSON object")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return badRequest("invalid body: %s cannot be a JSON %.100s", wrong.Field, wrong.Value)
	}
	if err != nil {
		return badRequest("invalid body: %s", strings.TrimPrefix(err.Error(), "json: "))
	}
	if decoder.InputOffset() < int64(len(body)) {
		return badRequest("invalid body: data after the JSON object")
	}
	return nil
}

// protect keeps browsers from storing a response, or from taking it for a page or a script.
func protect(h http.Header) {
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
}

// writeJSON fails only before it has written anything.
func writeJSON(w http.ResponseWriter, status int, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	body = append(body, '\n')
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client has gone
	return nil
}

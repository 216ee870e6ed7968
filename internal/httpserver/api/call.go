package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/security/acl"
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
	ctx    context.Context // ends after requestTimeout, at shutdown, or when the client hangs up
	w      http.ResponseWriter
	r      *http.Request
	caller *request.Session
	query  url.Values
	status int // of a successful response
	// client belongs to this call until it returns, and then serves the caller's next one. So a
	// handler only sends requests with it, and neither produces nor consumes.
	client *kgo.Client
	// held has a function that ends each of the call's turns.
	held []func()
	// leave tells a stopping node that the call has only its response left to write.
	leave func()
}

// await waits for a turn, which lasts until release.
func (c *call) await(q *turns.Queue[Owner], amount int64) error {
	release, err := awaitTurn(c.ctx, q, c.caller, amount)
	if err == nil {
		c.held = append(c.held, release)
	}
	return err
}

// awaitClient sets c.client, which is valid until release.
func (c *call) awaitClient() error {
	client, release, err := c.api.clients.acquire(c.ctx, c.caller)
	if err == nil {
		c.client, c.held = client, append(c.held, release)
	}
	return err
}

func (c *call) release() {
	for _, release := range c.held {
		release()
	}
	c.client, c.held = nil, nil
}

// authorize rejects a call before its body is read, if the ACLs would deny its Kafka request.
func (c *call) authorize(api kmsg.Key, op acl.Operation, r acl.Resource) error {
	switch err := c.api.cfg.Node.Authorize(c.ctx, c.caller, api.Name(), op, r); {
	case err == nil:
		return nil
	case !errors.Is(err, request.ErrDenied):
		return rejection(kerr.BrokerNotAvailable, err.Error())
	}
	return denial(op, r)
}

// denial returns the response to a caller who lacks a right on a topic, a group or the cluster.
func denial(op acl.Operation, r acl.Resource) error {
	return adminclient.Denied(kmsg.ACLOperation(op), kmsg.ACLResourceType(r.Type), r.Name)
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

// parseQuery rejects parameters that are not allowed or given twice. Only the conditions of a search
// may repeat.
func parseQuery(raw string, allowed []string) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, badRequest("invalid query: %v", err)
	}
	for name, values := range query {
		if !slices.Contains(allowed, name) {
			return nil, badRequest("unknown parameter %.100q", name)
		}
		if len(values) > 1 && name != "header" && name != "field" {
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
	body = []byte(escape.JSON(string(body)) + "\n") // curl prints it to a terminal
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client has gone
	return nil
}

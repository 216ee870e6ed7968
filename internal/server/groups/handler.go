// Package groups serves FindCoordinator, and the coordinator's APIs for consumer groups and share
// groups.
//
// A handler translates its request into a call to the coordinator, waits for the result on the
// connection's goroutine, and translates it back. Group state lives in package coordinator and the
// protocols' rules in packages classic, consumer and sharegroup.
package groups

import (
	"iter"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Handler serves the consumer group APIs. It is safe for concurrent use.
type Handler struct {
	*request.Env
	coordinator *coordinator.Coordinator
	// largeRead is held by the one request that may gather much more state than it names. No budget
	// can cover that state, since its size is unknown until it is read.
	largeRead memlimit.Budget
}

// New returns a Handler for the consumer groups of coord, which runs on the same node.
func New(env *request.Env, coord *coordinator.Coordinator) *Handler {
	h := &Handler{Env: env, coordinator: coord}
	h.largeRead.SetLimit(1)
	return h
}

// callerOf returns a request's principal, and the signals that end its wait for the coordinator.
func callerOf(c *request.Call) coordinator.Caller {
	return coordinator.Caller{Principal: string(c.Session.Principal), Stopping: c.Stopping, Aborted: c.Aborted}
}

// writerOf is callerOf for a request that changes offsets. If the copier sent it, those are offsets of
// the given mirrors.
func (h *Handler) writerOf(c *request.Call, mirrors [][16]byte) coordinator.Caller {
	caller := callerOf(c)
	if c.FromCopier {
		caller.Fence = h.Fence(mirrors...)
	}
	return caller
}

// longWaitCallerOf is callerOf for a request that may wait for minutes and does not use its decoded
// form afterward. It releases that memory before the wait, because the members it waits for may
// need it.
func longWaitCallerOf(c *request.Call) coordinator.Caller {
	caller := callerOf(c)
	caller.Taken = c.ReleaseDecoded
	return caller
}

// readingCallerOf is callerOf for a request that may read many groups, members or offsets. The
// handler must call done once its response is encoded.
func (h *Handler) readingCallerOf(c *request.Call) (caller coordinator.Caller, done func()) {
	var held memlimit.Reservation
	caller = callerOf(c)
	caller.Large = func() (ok bool) {
		held, ok = h.largeRead.Reserve(1, c.Aborted, c.Stopping)
		c.Holdings.Add(held)
		return ok
	}
	return caller, held.Release
}

// responseBytesMax limits a response that returns the state of many consumer groups. librdkafka and
// franz-go reject responses above about 100 MB.
const responseBytesMax = 90 << 20

// responseSize is an upper bound on the bytes of a response.
type responseSize int

// grow adds the state of one consumer group, or returns coordinator.ErrResponseFull.
func (s *responseSize) grow(bytes int) error {
	if bytes > 0 && int(*s)+bytes > responseBytesMax {
		return coordinator.ErrResponseFull
	}
	*s += responseSize(bytes)
	return nil
}

// orEmpty returns the value of a nullable string, or "" for null.
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// forAuthorized returns a result for each item. Only those whose consumer group the request's rule
// allows are passed to ask, which returns their results in order.
//
// Requests that name a single group need no such step: see request.Rule.Group.
func forAuthorized[Item, V any](g *request.Guard, items []Item, groupOf func(Item) string, ask func([]Item) []coordinator.Result[V]) []coordinator.Result[V] {
	var results []coordinator.Result[V] // nil until the first denial
	allowed := items
	for i, item := range items {
		switch {
		case !g.AuthorizeGroup(groupOf(item)):
			if results == nil {
				results, allowed = make([]coordinator.Result[V], len(items)), items[:i:i]
			}
			results[i].Err = denial{kind: errcode.ErrGroupDenied, message: g.DenialMessage()}
			if g.Unconfirmed {
				results[i].Err = coordinator.ErrNotCoordinator
			}
		case results != nil:
			allowed = append(allowed, item)
		}
	}
	if results == nil {
		return ask(items)
	}
	var answers []coordinator.Result[V]
	if len(allowed) > 0 {
		answers = ask(allowed)
	}
	for i := range results {
		if results[i].Err == nil {
			results[i], answers = answers[0], answers[1:]
		}
	}
	return results
}

// denial is errcode.ErrGroupDenied or errcode.ErrTopicDenied with a message that names the right.
type denial struct {
	kind    error
	message string
}

func (d denial) Error() string { return d.message }

func (d denial) Unwrap() error { return d.kind }

// authorizeTopics returns an error unless the request's rule allows all topics. The error names none
// of them, since they need not come from the client.
func authorizeTopics(g *request.Guard, topics iter.Seq[string]) error {
	for name := range topics {
		switch {
		case g.AuthorizeTopic(name):
		case g.Unconfirmed:
			return coordinator.ErrNotCoordinator
		default:
			return denial{kind: errcode.ErrTopicDenied, message: wire.NeedsSubscribedTopics}
		}
	}
	return nil
}

// itself is the groupOf of a list of group IDs.
func itself(id string) string { return id }

// checkDescriptions replaces with an error each description that has a topic which the client may
// not describe, or that does not fit. It returns an upper bound on the size of the response.
func checkDescriptions[D any](h *Handler, guard *request.Guard, ids []string, results []coordinator.Result[D],
	topicsOf func(D) iter.Seq[string], bytesOf func(D) int,
) int {
	const response, row = 16, 64 // upper bounds on the fixed parts
	size := responseSize(response)
	for _, id := range ids {
		size += responseSize(row + len(id))
	}
	for i := range results {
		r := &results[i]
		if r.Err == nil {
			r.Err = authorizeTopics(guard, topicsOf(r.Value))
		}
		if r.Err == nil {
			r.Err = size.grow(bytesOf(r.Value))
		}
		if r.Err != nil {
			size += responseSize(len(h.groupMessage(r.Err)))
		}
	}
	return int(size)
}

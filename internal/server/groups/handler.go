// Package groups serves FindCoordinator and the consumer group APIs.
//
// A handler translates its request into a call to the coordinator, waits for the result on the
// connection's goroutine, and translates it back. Group state lives in package coordinator and the
// protocol's rules in package classic. Each API has its own file.
package groups

import (
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Handler serves the consumer group APIs. It is safe for concurrent use.
type Handler struct {
	*request.Env
	coordinator *coordinator.Coordinator
}

// New returns a Handler for the consumer groups of coord, which runs on the same node.
func New(env *request.Env, coord *coordinator.Coordinator) *Handler {
	return &Handler{Env: env, coordinator: coord}
}

// callerOf returns the signals that end a wait for the coordinator.
func callerOf(c *request.Call) coordinator.Caller {
	return coordinator.Caller{Stopping: c.Stopping, Aborted: c.Aborted}
}

// longWaitCallerOf is callerOf for a request that may wait for minutes and does not use its decoded
// form afterward. It releases that memory before the wait, because the members it waits for may
// need it.
func longWaitCallerOf(c *request.Call) coordinator.Caller {
	caller := callerOf(c)
	caller.Taken = c.DecodedMem.Release
	return caller
}

// orEmpty returns the value of a nullable string, or "" for null.
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// Package admin serves Metadata and the APIs that create, delete, configure and describe topics,
// partitions and brokers.
//
// Any node accepts changes to the metadata and forwards them to the metadata leader. The resources
// of one request succeed or fail independently. A change that times out may still take effect.
package admin

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Handler serves the Metadata and admin APIs. It is safe for concurrent use.
type Handler struct {
	*request.Env
	// downTicks maps each unavailable broker to the number of ticks it has been down. The map is
	// replaced, never modified.
	downTicks atomic.Pointer[map[int32]int64]
	// operations holds a token for each operation of package adminapi that is running.
	operations [accesses]chan struct{}
	started    time.Time
	// keptLog rate-limits log lines about configs that AlterConfigs has kept.
	keptLog loglimit.Limiter
	// addingGroups counts the groups that requests in flight give their first configs.
	addingGroups atomic.Int64
	limitLog     sharedlimit.Log
}

// New returns a Handler. The caller must call CountDownBrokers once per request.Tick.
func New(env *request.Env) *Handler {
	h := &Handler{Env: env, started: env.Now()}
	h.downTicks.Store(new(map[int32]int64))
	for i := range h.operations {
		h.operations[i] = make(chan struct{}, operationsMax)
	}
	h.operations[scans] = make(chan struct{}, 1)
	h.operations[queues] = make(chan struct{}, queueOperationsMax)
	return h
}

// changeFailure returns the code and message for a failed change of the metadata. outcome tells the
// client what a timeout leaves open.
func (h *Handler) changeFailure(err error, outcome string) (errcode.Code, string) {
	code := errcode.OfChange(err)
	text := h.ErrorMessage(code, err)
	if code == errcode.RequestTimedOut {
		text += "; " + outcome
	}
	return code, text
}

// topicDenial returns the code and message for a topic that guard has not authorized.
func topicDenial(guard *request.Guard) (errcode.Code, string) {
	if guard.Unconfirmed {
		return errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
	}
	return errcode.TopicAuthorizationFailed, guard.DenialMessage()
}

// clusterDenial returns the message for an error of request.Guard.ClusterCode.
func clusterDenial(code errcode.Code, op acl.Operation) string {
	if code != errcode.ClusterAuthorizationFailed {
		return msgUnconfirmed
	}
	return request.DenialMessage(op, acl.ClusterType)
}

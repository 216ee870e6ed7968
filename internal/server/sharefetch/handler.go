package sharefetch

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Handler serves ShareFetch and ShareAcknowledge. It is safe for concurrent use.
type Handler struct {
	*request.Env
	sessions      sessions
	cache         batchCache
	lateCommitLog loglimit.Limiter
}

// New returns a Handler without sessions.
func New(env *request.Env) *Handler {
	h := &Handler{Env: env}
	h.sessions.members = env.Config.ShareMembers
	report := func(reached sharedlimit.Event) { env.LogLimit(reached) }
	h.sessions.init(env.Config.Settings.ShareSessions, env.Config.Memory.Requests(sessionsBytesMax), report)
	h.cache.init(env.Config.Memory.Requests(cacheBytesMax), env.Now)
	return h
}

// Sessions returns the number of open share sessions.
func (h *Handler) Sessions() int { return h.sessions.count() }

// Disconnect ends the share sessions that a connection has opened, and so returns their records.
// If the connection is evicted for another principal's sake, that exhausts none of them.
func (h *Handler) Disconnect(connection *request.Session, evicted bool) {
	h.sessions.disconnect(connection, evicted)
}

// failure is an error code with its message, which may be empty. The zero value is success.
type failure struct {
	code    errcode.Code
	message string
}

func (f failure) failed() bool { return f.code != errcode.None }

func invalid(message string) failure { return failure{errcode.InvalidRequest, message} }

// The values of ShareAcquireMode.
const (
	batchOptimized = iota
	recordLimit
)

// memberIDBytesMax is Kafka's limit, which admits a UUID in either notation.
const memberIDBytesMax = 36

// ShareFetch handles ShareFetch v1-2. It applies the request's acknowledgments, and acquires
// records from all partitions of the session. Like Kafka, it does not check that the member is in
// the group.
func (h *Handler) ShareFetch(c *request.Call, req *kmsg.ShareFetchRequest) error {
	f, rejection := h.beginFetch(c, req)
	if rejection.failed() {
		return rejectFetch(c, req, rejection)
	}
	defer f.end()

	if !f.addFetchRequest(req) {
		f.end()
		return rejectFetch(c, req, tooManyPartitions)
	}

	// Clients ask for no records if they only acknowledge, renew or change the session.
	if req.ShareSessionEpoch == finalEpoch || req.MaxRecords <= 0 {
		f.acknowledge()
	} else {
		f.acknowledgeAndFetch(req)
	}

	f.dropAbsent()
	return f.respondToFetch()
}

// ShareAcknowledge handles ShareAcknowledge v1-2. It responds once the acknowledgments are
// committed.
func (h *Handler) ShareAcknowledge(c *request.Call, req *kmsg.ShareAcknowledgeRequest) error {
	f, rejection := h.beginAcknowledge(c, req)
	if rejection.failed() {
		return rejectAcknowledge(c, rejection)
	}
	defer f.end()

	if !f.addAcknowledgeRequest(req) {
		f.end()
		return rejectAcknowledge(c, tooManyPartitions)
	}

	f.acknowledge()
	return f.respondToAcknowledge()
}

// beginFetch validates a request, and opens or continues its session.
func (h *Handler) beginFetch(c *request.Call, req *kmsg.ShareFetchRequest) (*call, failure) {
	key, rejection := h.identify(c, req.GroupID, req.MemberID)
	switch {
	case rejection.failed():
		return nil, rejection
	case req.IsRenewAck && req.MaxWaitMillis|req.MinBytes|req.MaxBytes|req.MaxRecords != 0:
		return nil, invalid("a request that renews locks must set MaxWaitMs, MinBytes, MaxBytes and MaxRecords to 0")
	case req.ShareAcquireMode != batchOptimized && req.ShareAcquireMode != recordLimit:
		return nil, invalid("invalid acquire mode: must be 0 (batch_optimized) or 1 (record_limit)")
	case req.ShareSessionEpoch == initialEpoch && hasAcknowledgments(req):
		return nil, invalid("a request that opens a share session cannot acknowledge records")
	}

	var s *session
	if req.ShareSessionEpoch == initialEpoch {
		s, rejection = h.sessions.open(key, c.Session)
	} else {
		s, rejection = h.sessions.resume(key, req.ShareSessionEpoch)
	}
	if rejection.failed() {
		return nil, rejection
	}
	return h.newCall(c, s, req.ShareSessionEpoch, req.IsRenewAck), failure{}
}

// beginAcknowledge validates a request, and continues its session.
func (h *Handler) beginAcknowledge(c *request.Call, req *kmsg.ShareAcknowledgeRequest) (*call, failure) {
	key, rejection := h.identify(c, req.GroupID, req.MemberID)
	switch {
	case rejection.failed():
		return nil, rejection
	case req.ShareSessionEpoch == initialEpoch:
		return nil, failure{errcode.InvalidShareSessionEpoch, "only ShareFetch can open a share session"}
	}

	s, rejection := h.sessions.resume(key, req.ShareSessionEpoch)
	if rejection.failed() {
		return nil, rejection
	}
	return h.newCall(c, s, req.ShareSessionEpoch, req.IsRenewAck), failure{}
}

// identify returns the key of a request's session.
func (h *Handler) identify(c *request.Call, group, member *string) (sessionKey, failure) {
	switch {
	case group == nil:
		return sessionKey{}, invalid("the group ID is null")
	case member == nil || *member == "" || len(*member) > memberIDBytesMax:
		return sessionKey{}, invalid("invalid member ID: must have 1 to 36 characters")
	}
	return sessionKey{principal: c.Session.Principal, group: *group, member: *member}, failure{}
}

func hasAcknowledgments(req *kmsg.ShareFetchRequest) bool {
	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			if len(req.Topics[i].Partitions[j].AcknowledgementBatches) > 0 {
				return true
			}
		}
	}
	return false
}

// addFetchRequest takes a request's acknowledgments, and applies its changes to the session. It
// returns false if the session has no room for them.
func (f *call) addFetchRequest(req *kmsg.ShareFetchRequest) bool {
	all := func(yield func(metadata.PartitionID) bool) {
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				if !yield(metadata.PartitionID{Topic: topic.TopicID, Partition: p.Partition}) {
					return
				}
			}
		}
	}

	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			named := &req.Topics[i].Partitions[j]
			p := f.add(req.Topics[i].TopicID, named.Partition, all)
			if p == nil {
				return false
			}

			f.session.startFetching(p)
			for _, b := range named.AcknowledgementBatches {
				f.addAcks(p, b.FirstOffset, b.LastOffset, b.AcknowledgeTypes)
			}
		}
	}

	// A partition that is both named and forgotten only has acknowledgments.
	for _, topic := range req.ForgottenTopicsData {
		for _, index := range topic.Partitions {
			if p := f.session.partitions[metadata.PartitionID{Topic: topic.TopicID, Partition: index}]; p != nil {
				f.include(p)
				p.fetched = false
			}
		}
	}
	if len(req.ForgottenTopicsData) > 0 {
		f.session.dropForgotten()
	}
	return true
}

// addAcknowledgeRequest is like addFetchRequest, and does not change what the session fetches.
func (f *call) addAcknowledgeRequest(req *kmsg.ShareAcknowledgeRequest) bool {
	all := func(yield func(metadata.PartitionID) bool) {
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				if !yield(metadata.PartitionID{Topic: topic.TopicID, Partition: p.Partition}) {
					return
				}
			}
		}
	}

	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			named := &req.Topics[i].Partitions[j]
			p := f.add(req.Topics[i].TopicID, named.Partition, all)
			if p == nil {
				return false
			}

			p.acknowledged = true
			for _, b := range named.AcknowledgementBatches {
				f.addAcks(p, b.FirstOffset, b.LastOffset, b.AcknowledgeTypes)
			}
		}
	}
	return true
}

// rejectionBytes is an upper bound on a response without partitions, apart from its message.
const rejectionBytes = 32

func rejectFetch(c *request.Call, req *kmsg.ShareFetchRequest, rejection failure) error {
	// Java's client repeats the request at once, so Kafka delays this error too.
	if rejection.code == errcode.ShareSessionLimitReached {
		select {
		case <-time.After(waitOf(req)):
		case <-c.Stopping:
		case <-c.Aborted:
		}
	}

	return c.Reply(rejectionBytes+len(rejection.message), func() kmsg.Response {
		return &kmsg.ShareFetchResponse{ErrorCode: int16(rejection.code), ErrorMessage: rejection.text()}
	})
}

func rejectAcknowledge(c *request.Call, rejection failure) error {
	return c.Reply(rejectionBytes+len(rejection.message), func() kmsg.Response {
		return &kmsg.ShareAcknowledgeResponse{ErrorCode: int16(rejection.code), ErrorMessage: rejection.text()}
	})
}

package groups

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The kinds of coordinator that a client may look for.
const (
	coordinatorGroup       = 0
	coordinatorTransaction = 1
)

// findCoordinator answers FindCoordinator, version 0 to 6. Nothing coordinates transactions, and no answer to who looks for that may
// be retriable: a client would ask again for a minute before it told its user.
func (h *Handler) FindCoordinator(c *request.Call, req *kmsg.FindCoordinatorRequest) error {
	switch req.CoordinatorType {
	case coordinatorGroup:
		return h.findGroupCoordinators(c, req)
	case coordinatorTransaction:
		brokers := h.Node.Brokers()
		here := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == h.Node.NodeID() })
		if c.Version() == 3 && here >= 0 {
			return replySelfAsCoordinator(c, brokers[here])
		}
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: noTransactionsCode(c.Version()), text: errcode.MsgNoTransactions}))
	default:
		text := fmt.Sprintf("coordinator type %d is not supported", req.CoordinatorType)
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: errcode.InvalidRequest, text: text}))
	}
}

// found is where a coordinator is, or why none is known.
type coordinatorResult struct {
	broker metadata.Broker
	code   errcode.Code
	text   string
}

func sameForAll(f coordinatorResult) func(string) coordinatorResult {
	return func(string) coordinatorResult { return f }
}

// findGroups says where the coordinators of groups are: on the leaders of the partitions that keep them. The first who asks has
// the topic created.
func (h *Handler) findGroupCoordinators(c *request.Call, req *kmsg.FindCoordinatorRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	topic, err := h.offsetsTopic(ctx)
	if err != nil {
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: errcode.CoordinatorNotAvailable, text: err.Error()}))
	}
	brokers := h.Node.Brokers()
	return h.replyCoordinators(c, req, func(group string) coordinatorResult {
		partition := coordinator.PartitionOf(group, len(topic.Partitions))
		leader := h.Node.Leadership(topic, partition)
		at := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == leader.Leader })
		if !leader.Ready || at < 0 {
			return coordinatorResult{code: errcode.CoordinatorNotAvailable, text: fmt.Sprintf("partition %d of %s has no leader at the moment", partition, topic.Name)}
		}
		return coordinatorResult{broker: brokers[at]}
	})
}

// offsetsTopic finds the topic of all groups, or has it created.
func (h *Handler) offsetsTopic(ctx context.Context) (*metadata.Topic, error) {
	topic, err := h.Node.OffsetsTopic(ctx)
	if err != nil {
		if unsaid, now := h.StorageErrorLog.Due(h.Now()); now {
			h.Log.Error("no consumer group can work: its topic cannot be created", "topic", metadata.OffsetsTopic, "err", err, "similar", unsaid)
		}
	}
	return topic, err
}

// answerCoordinators answers with a row for each key that is asked for; before version 4 there is one key, and no row.
func (h *Handler) replyCoordinators(c *request.Call, req *kmsg.FindCoordinatorRequest, find func(key string) coordinatorResult) error {
	keys := req.CoordinatorKeys
	if c.Version() < 4 {
		keys = []string{req.CoordinatorKey}
	}
	const response, row = 32, 32 // more than the fixed parts of each
	size, all := response, make([]coordinatorResult, len(keys))
	for i, key := range keys {
		all[i] = find(key)
		size += row + len(key) + len(all[i].text) + len(all[i].broker.Host)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrFindCoordinatorResponse()
		resp.Coordinators = make([]kmsg.FindCoordinatorResponseCoordinator, len(keys))
		for i := range all {
			row := kmsg.NewFindCoordinatorResponseCoordinator()
			row.Key, row.NodeID, row.Host, row.Port = keys[i], all[i].broker.ID, all[i].broker.Host, all[i].broker.Port
			if all[i].code != errcode.None {
				row.ErrorCode, row.ErrorMessage, row.NodeID, row.Port = int16(all[i].code), &all[i].text, -1, -1
			}
			resp.Coordinators[i] = row
		}
		if c.Version() < 4 {
			one := &resp.Coordinators[0]
			resp.ErrorCode, resp.ErrorMessage, resp.NodeID, resp.Host, resp.Port = one.ErrorCode, one.ErrorMessage, one.NodeID, one.Host, one.Port
			resp.Coordinators = nil
		}
		return resp
	})
}

// transactionsRefused is the code with which a client gives up at once and shows its user the text. librdkafka, which uses
// version 2, asks again for a minute unless it is 53. Java, from version 4 on, shows the text of any other one; for 53 it
// speaks of missing rights.
func noTransactionsCode(version int16) errcode.Code {
	if version < 4 {
		return errcode.TransactionalIDNotAllowed
	}
	return errcode.UnsupportedVersion
}

// nameCoordinator answers version 3 with this node, which then refuses InitProducerId. sarama uses this version, and asks
// again for five seconds whatever the error is. Java 2.4 to 2.8 use it too, and show no text of ours in either case.
func replySelfAsCoordinator(c *request.Call, here metadata.Broker) error {
	const response = 32 // more than the fixed parts
	return c.Reply(response+len(here.Host), func() kmsg.Response {
		resp := kmsg.NewPtrFindCoordinatorResponse()
		resp.NodeID, resp.Host, resp.Port = here.ID, here.Host, here.Port
		return resp
	})
}

package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
)

// The kinds of coordinator that a client may look for.
const (
	coordinatorGroup       = 0
	coordinatorTransaction = 1
)

// noTransactions is what whoever asks for a transaction is told, wherever there is room for a text.
const noTransactions = "OnceMQ has idempotent producers and no transactions: remove transactional.id from the producer's settings"

// findCoordinator answers FindCoordinator, version 0 to 6. Nothing coordinates transactions, and no answer to who looks for that may
// be retriable: a client would ask again for a minute before it told its user.
func (s *Server) FindCoordinator(c *call, req *kmsg.FindCoordinatorRequest) error {
	switch req.CoordinatorType {
	case coordinatorGroup:
		return s.findGroupCoordinators(c, req)
	case coordinatorTransaction:
		brokers := s.Node.Brokers()
		here := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == s.Node.NodeID() })
		if c.Version() == 3 && here >= 0 {
			return replySelfAsCoordinator(c, brokers[here])
		}
		return s.replyCoordinators(c, req, sameForAll(coordinatorResult{code: noTransactionsCode(c.Version()), text: noTransactions}))
	default:
		text := fmt.Sprintf("coordinator type %d is not supported", req.CoordinatorType)
		return s.replyCoordinators(c, req, sameForAll(coordinatorResult{code: codeInvalidRequest, text: text}))
	}
}

// found is where a coordinator is, or why none is known.
type coordinatorResult struct {
	broker metadata.Broker
	code   code
	text   string
}

func sameForAll(f coordinatorResult) func(string) coordinatorResult {
	return func(string) coordinatorResult { return f }
}

// findGroups says where the coordinators of groups are: on the leaders of the partitions that keep them. The first who asks has
// the topic created.
func (s *Server) findGroupCoordinators(c *call, req *kmsg.FindCoordinatorRequest) error {
	ctx, cancel := s.ChangeContext(c, 0)
	defer cancel()
	topic, err := s.offsetsTopic(ctx)
	if err != nil {
		return s.replyCoordinators(c, req, sameForAll(coordinatorResult{code: codeCoordinatorNotAvailable, text: err.Error()}))
	}
	brokers := s.Node.Brokers()
	return s.replyCoordinators(c, req, func(group string) coordinatorResult {
		partition := coordinator.PartitionOf(group, len(topic.Partitions))
		leader := s.Node.Leadership(topic, partition)
		at := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == leader.Leader })
		if !leader.Ready || at < 0 {
			return coordinatorResult{code: codeCoordinatorNotAvailable, text: fmt.Sprintf("partition %d of %s has no leader at the moment", partition, topic.Name)}
		}
		return coordinatorResult{broker: brokers[at]}
	})
}

// offsetsTopic finds the topic of all groups, or has it created.
func (s *Server) offsetsTopic(ctx context.Context) (*metadata.Topic, error) {
	topic, err := s.Node.OffsetsTopic(ctx)
	if err != nil {
		if unsaid, now := s.StorageErrorLog.Due(s.Now()); now {
			s.Log.Error("no consumer group can work: its topic cannot be created", "topic", metadata.OffsetsTopic, "err", err, "similar", unsaid)
		}
	}
	return topic, err
}

// answerCoordinators answers with a row for each key that is asked for; before version 4 there is one key, and no row.
func (s *Server) replyCoordinators(c *call, req *kmsg.FindCoordinatorRequest, find func(key string) coordinatorResult) error {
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
			if all[i].code != codeNone {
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
func noTransactionsCode(version int16) code {
	if version < 4 {
		return codeTransactionalIDNotAllowed
	}
	return codeUnsupportedVersion
}

// nameCoordinator answers version 3 with this node, which then refuses InitProducerId. sarama uses this version, and asks
// again for five seconds whatever the error is. Java 2.4 to 2.8 use it too, and show no text of ours in either case.
func replySelfAsCoordinator(c *call, here metadata.Broker) error {
	const response = 32 // more than the fixed parts
	return c.Reply(response+len(here.Host), func() kmsg.Response {
		resp := kmsg.NewPtrFindCoordinatorResponse()
		resp.NodeID, resp.Host, resp.Port = here.ID, here.Host, here.Port
		return resp
	})
}

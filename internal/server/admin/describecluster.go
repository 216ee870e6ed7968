package admin

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Endpoint types in a DescribeCluster request.
const (
	endpointBrokers     = 1
	endpointControllers = 2
)

// DescribeCluster handles DescribeCluster v0-2 (KIP-700, KIP-919, KIP-1073). It lists the nodes
// that this node sees as up and, on request, the others as fenced.
func (h *Handler) DescribeCluster(c *request.Call, req *kmsg.DescribeClusterRequest) error {
	code, text := errcode.None, ""
	switch {
	case c.Version() == 0 || req.EndpointType == endpointBrokers:
	case req.EndpointType == endpointControllers:
		code, text = errcode.MismatchedEndpointType, "no controller endpoints: brokers handle controller requests, so ask for brokers"
	default:
		code, text = errcode.UnsupportedEndpointType, fmt.Sprintf("unknown endpoint type %d", req.EndpointType)
	}
	var brokers []metadata.Broker
	if code == errcode.None {
		brokers = c.Brokers()
	}
	return c.Reply(metadataSize(brokers, nil)+len(text), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeClusterResponse()
		resp.ClusterID, resp.EndpointType = h.Node.ClusterID(), req.EndpointType
		if code != errcode.None {
			resp.ErrorCode, resp.ErrorMessage = int16(code), &text
			return resp
		}
		resp.ControllerID = h.Node.NodeID() // as in Metadata
		if req.IncludeClusterAuthorizedOperations {
			guard := c.Guard(c.Ctx)
			resp.ClusterAuthorizedOperations = guard.Operations(acl.Cluster)
		}
		for i := range brokers {
			b := &brokers[i]
			row := kmsg.NewDescribeClusterResponseBroker()
			row.NodeID, row.Host, row.Port, row.IsFenced = b.ID, b.Host, b.Port, !h.Node.Up(b.ID)
			if row.IsFenced && !req.IncludeFencedBrokers {
				continue
			}
			if b.Rack != "" {
				row.Rack = &b.Rack
			}
			resp.Brokers = append(resp.Brokers, row)
		}
		return resp
	})
}

// metadataTopic is Kafka's name for the metadata log, whose only partition is 0.
const metadataTopic = "__cluster_metadata"

// DescribeQuorum handles DescribeQuorum v0-2 (KIP-595, KIP-836, KIP-853) on any node. An offset is a
// Raft index, a directory ID is a disk ID, and a node's listener is its peer address. As in Kafka,
// a request for anything but the metadata log gets an error for its first partition.
func (h *Handler) DescribeQuorum(c *request.Call, req *kmsg.DescribeQuorumRequest) error {
	const response, member = 128, 96 // upper bounds on the fixed parts
	resp := kmsg.NewPtrDescribeQuorumResponse()
	if len(req.Topics) == 0 || len(req.Topics[0].Partitions) == 0 {
		resp.ErrorCode = int16(errcode.InvalidRequest)
		return c.Reply(response, func() kmsg.Response { return resp })
	}
	t, row := req.Topics[0], kmsg.NewDescribeQuorumResponseTopicPartition()
	row.Partition, row.LeaderID, row.LeaderEpoch, row.HighWatermark = t.Partitions[0].Partition, -1, -1, -1
	size := response + len(t.Topic) + len(msgUnconfirmed)
	if len(req.Topics) > 1 || len(t.Partitions) > 1 || t.Topic != metadataTopic || row.Partition != 0 {
		row.ErrorCode = int16(errcode.UnknownTopicOrPartition)
	} else if s, ok := h.quorumStatus(c); !ok {
		row.ErrorCode, row.ErrorMessage = int16(errcode.NotLeaderOrFollower), new(msgUnconfirmed)
	} else {
		h.fillQuorumRow(&row, s.Quorum)
		size += member * len(s.Quorum.Members)
		for _, n := range s.Nodes {
			if n.State != adminapi.NodeRemoved {
				resp.Nodes, size = append(resp.Nodes, quorumNode(n)), size+member+len(n.PeerAddress)
			}
		}
	}
	resp.Topics = []kmsg.DescribeQuorumResponseTopic{{Topic: t.Topic, Partitions: []kmsg.DescribeQuorumResponseTopicPartition{row}}}
	return c.Reply(size, func() kmsg.Response { return resp })
}

// quorumStatus returns the cluster's status, or false if no metadata leader is confirmed.
func (h *Handler) quorumStatus(c *request.Call) (adminapi.Status, bool) {
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout)
	defer cancel()
	release, ok := h.admit(ctx, reads)
	if !ok {
		return adminapi.Status{}, false
	}
	defer release()
	s, err := h.Node.Status(ctx, adminapi.StatusArguments{})
	return s, err == nil && s.Current && s.Quorum.Leader != nil
}

func (h *Handler) fillQuorumRow(row *kmsg.DescribeQuorumResponseTopicPartition, q adminapi.Quorum) {
	row.LeaderID, row.LeaderEpoch, row.HighWatermark = *q.Leader, int32(q.Term), q.Applied+1
	view, now := h.Node.Topics(), h.Now().UnixMilli()
	for _, m := range q.Members {
		if state := replicaState(view, m, now); m.Voter {
			row.CurrentVoters = append(row.CurrentVoters, state)
		} else {
			row.Observers = append(row.Observers, state)
		}
	}
}

// replicaState describes a member of the metadata group. Unknown values are -1.
func replicaState(view *metadata.View, m adminapi.QuorumMember, now int64) kmsg.DescribeQuorumResponseTopicPartitionReplicaState {
	state := kmsg.DescribeQuorumResponseTopicPartitionReplicaState{ReplicaID: m.Node, LogEndOffset: -1, LastFetchTimestamp: -1, LastCaughtUpTimestamp: -1}
	if n, ok := view.Node(m.Node); ok {
		state.ReplicaDirectoryID = n.Disk
	}
	if m.Match != nil {
		state.LogEndOffset = *m.Match + 1
	}
	if m.SilentMillis != nil {
		state.LastFetchTimestamp = now - *m.SilentMillis
	}
	if m.BehindMillis != nil {
		state.LastCaughtUpTimestamp = now - *m.BehindMillis
	}
	return state
}

func quorumNode(n adminapi.Node) kmsg.DescribeQuorumResponseNode {
	node := kmsg.DescribeQuorumResponseNode{NodeID: n.ID}
	host, text, _ := net.SplitHostPort(n.PeerAddress)
	if port, err := strconv.ParseUint(text, 10, 16); err == nil {
		node.Listeners = []kmsg.DescribeQuorumResponseNodeListener{{Name: "PEER", Host: host, Port: uint16(port)}}
	}
	return node
}

package admin

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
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

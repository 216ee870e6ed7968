package server

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// The kinds of endpoint that DescribeCluster can be asked for.
const (
	endpointBrokers     = 1
	endpointControllers = 2
)

// describeCluster answers DescribeCluster (KIP-700, KIP-919, KIP-1073), version 0 to 2: the nodes that are up, as far as this one
// sees, and on demand the others as fenced ones.
func (s *Server) DescribeCluster(c *call, req *kmsg.DescribeClusterRequest) error {
	code, text := codeNone, ""
	switch {
	case c.Version() == 0 || req.EndpointType == endpointBrokers:
	case req.EndpointType == endpointControllers:
		code, text = codeMismatchedEndpointType, "this is a broker, which takes what controllers do: ask for brokers"
	default:
		code, text = codeUnsupportedEndpointType, fmt.Sprintf("endpoint type %d is not known", req.EndpointType)
	}
	var brokers []metadata.Broker
	if code == codeNone {
		brokers = s.Node.Brokers()
	}
	return c.Reply(metadataSize(brokers, nil)+len(text), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeClusterResponse()
		resp.ClusterID, resp.EndpointType = s.Node.ClusterID(), req.EndpointType
		if code != codeNone {
			resp.ErrorCode, resp.ErrorMessage = int16(code), &text
			return resp
		}
		resp.ControllerID = s.Node.NodeID() // as in Metadata
		for i := range brokers {
			b := &brokers[i]
			row := kmsg.NewDescribeClusterResponseBroker()
			row.NodeID, row.Host, row.Port, row.IsFenced = b.ID, b.Host, b.Port, !s.Node.Up(b.ID)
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

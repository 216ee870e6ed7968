package workload

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Route names the broker that a request goes to.
type Route struct {
	kind   routeKind
	name   string // of the topic, the group or the transactional ID
	number int32  // the node ID, the partition or FindCoordinator's key type
}

type routeKind uint8

const (
	toAny routeKind = iota
	toNode
	toController
	toLeader
	toCoordinator
)

var (
	// AnyBroker leaves the choice to franz-go, which takes the brokers in turn unless the request
	// needs a certain one.
	AnyBroker = Route{kind: toAny}
	// Controller is the broker that takes changes of topics.
	Controller = Route{kind: toController}
)

// Node returns the route to a broker with a known ID.
func Node(id int32) Route { return Route{kind: toNode, number: id} }

// Leader returns the route to a partition's leader.
func Leader(topic string, partition int32) Route { return Route{toLeader, topic, partition} }

// GroupCoordinator returns the route to a consumer group's coordinator.
func GroupCoordinator(group string) Route { return Route{toCoordinator, group, 0} }

// TransactionCoordinator returns the route to the coordinator of a transactional ID.
func TransactionCoordinator(id string) Route { return Route{toCoordinator, id, 1} }

// Forget makes the next request look a route up again, as it does after an error.
func (c *Client) Forget(to Route) { c.nodes.Delete(to) }

// broker returns the end of a route. The controller is looked up each time, because a request to a
// former one that has stalled would use up the whole timeout.
func (c *Client) broker(ctx context.Context, to Route) (kmsg.Requestor, error) {
	if to == AnyBroker {
		return c.Conns, nil
	}
	if node, known := c.nodes.Load(to); known && to != Controller {
		return c.Conns.Broker(int(node.(int32))), nil
	}

	node, err := c.find(ctx, to)
	if err != nil {
		return nil, err
	}
	c.nodes.Store(to, node)
	return c.Conns.Broker(int(node)), nil
}

// find returns the node ID of a route's broker.
func (c *Client) find(ctx context.Context, to Route) (int32, error) {
	switch to.kind {
	case toController:
		resp, err := Send[*kmsg.MetadataResponse](ctx, c, AnyBroker, MetadataRequest())
		if err != nil {
			return 0, err
		}
		if resp.ControllerID < 0 {
			return resp.Brokers[0].NodeID, nil
		}
		return resp.ControllerID, nil

	case toLeader:
		_, leaders, err := c.Leaders(ctx, to.name)
		node, led := leaders[to.number]
		if err == nil && !led {
			err = errNoLeader
		}
		return node, err

	case toCoordinator:
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorType = int8(to.number)
		req.CoordinatorKeys = []string{to.name}
		resp, err := Send[*kmsg.FindCoordinatorResponse](ctx, c, AnyBroker, req)
		if err != nil {
			return 0, err
		}
		return resp.Coordinators[0].NodeID, nil
	}
	return to.number, nil
}

var errNoLeader = errors.New("the partition has no leader")

// MetadataRequest returns a request for the cluster's brokers and the given topics.
func MetadataRequest(topics ...string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil means all topics
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}

// Leaders asks the next broker for a topic, and also returns the node ID of each partition that has
// a leader.
func (c *Client) Leaders(ctx context.Context, name string) (*kmsg.MetadataResponseTopic, map[int32]int32, error) {
	resp, err := Send[*kmsg.MetadataResponse](ctx, c, AnyBroker, MetadataRequest(name))
	if err != nil {
		return nil, nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, nil, ErrNoResult
	}

	topic := &resp.Topics[0]
	leaders := make(map[int32]int32)
	for _, p := range topic.Partitions {
		if p.Leader >= 0 {
			leaders[p.Partition] = p.Leader
		}
	}
	return topic, leaders, codeError(topic.ErrorCode, nil)
}

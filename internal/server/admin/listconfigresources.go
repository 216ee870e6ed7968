package admin

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// listedResourceTypes are the types that ListConfigResources accepts, in the order of its response.
// There are no resources of the last two.
var listedResourceTypes = []kmsg.ConfigResourceType{
	kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeTopic,
	kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeBrokerLogger,
}

// ListConfigResources handles ListConfigResources v0-1 (KIP-1142). It lists topics, brokers and the
// consumer groups that have configs. Version 0 asks only for client metrics subscriptions.
func (h *Handler) ListConfigResources(c *request.Call, req *kmsg.ListConfigResourcesRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find, resp := c.ConfirmedResolver(ctx), kmsg.NewPtrListConfigResourcesResponse()
	if find.Unconfirmed {
		resp.ErrorCode = int16(errcode.RequestTimedOut)
	}
	for _, kind := range req.ResourceTypes {
		if !slices.Contains(listedResourceTypes, kmsg.ConfigResourceType(kind)) {
			resp.ErrorCode = int16(errcode.UnsupportedVersion) // as in Kafka
		}
	}
	const fixed = 16 // upper bound on the fixed part of a row and of the response
	size := fixed
	var all []resource
	for _, kind := range listedResourceTypes {
		wanted := c.Version() > 0 && len(req.ResourceTypes) == 0 || slices.Contains(req.ResourceTypes, int8(kind))
		if !wanted || resp.ErrorCode != 0 {
			continue
		}
		for _, name := range resourceNames(c, &find, kind) {
			all, size = append(all, resource{kind, name}), size+fixed+len(name)
		}
	}
	return c.Reply(size, func() kmsg.Response {
		resp.ConfigResources = make([]kmsg.ListConfigResourcesResponseConfigResource, len(all))
		for i, r := range all {
			resp.ConfigResources[i].Type, resp.ConfigResources[i].Name = int8(r.kind), r.name
		}
		return resp
	})
}

func resourceNames(c *request.Call, find *request.TopicResolver, kind kmsg.ConfigResourceType) (names []string) {
	switch kind {
	case kmsg.ConfigResourceTypeGroupConfig:
		return find.View.ConfiguredGroups()
	case kmsg.ConfigResourceTypeBroker:
		for _, b := range c.Brokers() {
			names = append(names, strconv.Itoa(int(b.ID)))
		}
	case kmsg.ConfigResourceTypeTopic:
		for _, t := range find.View.All() {
			names = append(names, t.Name)
		}
	default:
	}
	return names
}

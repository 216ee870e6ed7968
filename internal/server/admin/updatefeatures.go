package admin

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// VersionFeature is the feature (KIP-584) whose level is the cluster version. It is not Kafka's
// metadata.version, from whose levels clients and tools infer what a broker can do.
const VersionFeature = "oncemq.version"

// GroupFeature is Kafka's feature whose level 1 enables the consumer protocol (KIP-848). Its level
// follows from the cluster version.
const GroupFeature = "group.version"

// TransactionFeature is Kafka's feature whose level 2 makes producers raise their epoch with every
// transaction (KIP-890). It is at TransactionLevel once the cluster has transactions, and absent
// before.
const (
	TransactionFeature = "transaction.version"
	TransactionLevel   = 2
)

// ShareFeature is Kafka's feature whose level 1 enables share groups (KIP-932), and level 2 their dead
// letters. It is always at ShareLevel.
const (
	ShareFeature = "share.version"
	ShareLevel   = 2
)

// UpdateFeatures handles UpdateFeatures v0-2 (KIP-584). Raising VersionFeature finalizes the cluster
// version, with all nodes. As in Kafka 4, the updates succeed or fail together.
func (h *Handler) UpdateFeatures(c *request.Call, req *kmsg.UpdateFeaturesRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	code, text := h.updateFeatures(ctx, req)
	const fixed = 16 // upper bound on the fixed part of a row and of the response
	size := fixed + len(text)
	for _, u := range req.FeatureUpdates {
		size += fixed + len(u.Feature)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := &kmsg.UpdateFeaturesResponse{ErrorCode: int16(code), ErrorMessage: errorMessage(code, text)}
		for i := 0; code == errcode.None && i < len(req.FeatureUpdates); i++ {
			resp.Results = append(resp.Results, kmsg.UpdateFeaturesResponseResult{Feature: req.FeatureUpdates[i].Feature})
		}
		return resp
	})
}

func (h *Handler) updateFeatures(ctx context.Context, req *kmsg.UpdateFeaturesRequest) (errcode.Code, string) {
	levels := make(map[string]int16)
	for _, u := range req.FeatureUpdates {
		levels[u.Feature] = u.MaxVersionLevel
	}
	if len(levels) == 0 || len(levels) != len(req.FeatureUpdates) {
		return errcode.InvalidRequest, "expected at least one update, and at most one for each feature"
	}
	if h.Node.Refresh(ctx) != nil {
		return errcode.RequestTimedOut, msgUnconfirmed
	}
	version, named := levels[VersionFeature]
	if !named {
		version = int16(h.Node.Topics().Version())
	}
	for _, u := range req.FeatureUpdates {
		if text := featureRejection(u.Feature, u.MaxVersionLevel, h.Node.Topics().HasTransactions()); text != "" {
			return errcode.InvalidUpdateVersion, text
		}
	}
	return h.raiseVersion(ctx, version, req.ValidateOnly)
}

// featureRejection returns why a feature cannot have a level, or "". Level 0
// disables a feature, and so is true of those that OnceMQ lacks.
func featureRejection(feature string, level int16, hasTransactions bool) string {
	switch {
	case feature == TransactionFeature && hasTransactions:
		if level != TransactionLevel {
			return TransactionFeature + " must be 2: use the cluster setting transactions.enable to turn transactions off"
		}
	case feature == GroupFeature:
		if level != 1 {
			return GroupFeature + " must be 1: the consumer protocol is always enabled"
		}
	case feature == ShareFeature:
		if level != ShareLevel {
			return ShareFeature + " must be 2: share groups are always enabled"
		}
	case feature == VersionFeature, level == 0:
	default:
		return fmt.Sprintf("unsupported feature %.100q: the features are %s and %s", feature, GroupFeature, VersionFeature)
	}
	return ""
}

func (h *Handler) raiseVersion(ctx context.Context, level int16, validateOnly bool) (errcode.Code, string) {
	var err error
	switch current := int16(h.Node.Topics().Version()); {
	case level < current:
		return errcode.InvalidUpdateVersion, fmt.Sprintf("cluster version %d cannot be lowered", current)
	case level > int16(metadata.VersionMax):
		return errcode.InvalidUpdateVersion, fmt.Sprintf("node %d supports cluster versions up to %d", h.Node.NodeID(), metadata.VersionMax)
	case level > current && validateOnly:
		return h.validateVersion(ctx, level)
	case level > current:
		err = h.Node.FinalizeTo(ctx, metadata.Version(level), nil)
	}
	if err == nil {
		return errcode.None, ""
	}
	code, text := h.changeFailure(err, "the version may still be raised")
	if code == errcode.UnknownServerError {
		code = errcode.FeatureUpdateFailed
	}
	return code, text
}

// validateVersion checks that all nodes are up and support a cluster version.
func (h *Handler) validateVersion(ctx context.Context, level int16) (errcode.Code, string) {
	release, ok := h.admit(ctx, reads)
	if !ok {
		return errcode.RequestTimedOut, msgBusy
	}
	defer release()
	s, err := h.Node.Status(ctx, adminapi.StatusArguments{})
	if err != nil {
		return h.changeFailure(err, "nothing was changed")
	}
	for _, n := range s.Nodes {
		if n.State != adminapi.NodeRemoved && (n.VersionMax == nil || *n.VersionMax < level) {
			return errcode.FeatureUpdateFailed, fmt.Sprintf("node %d is down or does not support cluster version %d", n.ID, level)
		}
	}
	return errcode.None, ""
}

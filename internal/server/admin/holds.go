package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// auditedHeads limits the offsets in one audit event, whose text would otherwise be shortened.
const auditedHeads = 50

// heldKeys serves the operations on the held keys of ordered queues, for one call.
type heldKeys struct {
	h *Handler
	c *request.Call
}

// list handles adminapi.ListHolds.
func (k heldKeys) list(ctx context.Context, a adminapi.HoldsArguments) (adminapi.HoldPage, error) {
	query := share.HoldsQuery{Group: a.Group, From: batch.Offset(a.From), Limit: a.Limit, RecordKeys: a.Keys}
	if !query.Valid() {
		return adminapi.HoldPage{}, fmt.Errorf("%w: from must not be negative, and limit must be 1 to %d, or to %d with keys",
			errcode.ErrInvalidRequest, share.HoldsMax, share.KeysMax)
	}

	find := k.resolver(ctx, string(adminapi.ListHolds), request.Rule{Groups: acl.Describe, Topics: acl.Describe})
	topic, err := findGroupPartition(&find, a.GroupPartition)
	if err != nil {
		return adminapi.HoldPage{}, err
	}

	query.RecordKeys = a.Keys && find.Allows(acl.Read, acl.Topic(a.Topic))
	found, err := k.h.Node.ShareHolds(ctx, metadata.PartitionID{Topic: topic.ID, Partition: a.Partition}, query)
	if err != nil {
		return adminapi.HoldPage{}, leaderFailure(err)
	}
	return holdPage(found), nil
}

func holdPage(found share.HoldsPage) adminapi.HoldPage {
	page := adminapi.HoldPage{StateID: adminapi.StateID(found.ID), Holds: make([]adminapi.Hold, len(found.Keys)), More: found.More}
	for i, h := range found.Keys {
		head := adminapi.Head{Offset: int64(h.Offset), Retries: h.Retries}
		page.Holds[i] = adminapi.Hold{Head: head, Attempts: int(h.Attempts), Waiting: h.Waiting}
	}

	for i, key := range found.RecordKeys {
		page.Holds[i].Key = key[:min(len(key), share.KeyBytesMax)]
		page.Holds[i].KeyTruncated = len(key) > share.KeyBytesMax
	}
	return page
}

// resolve handles adminapi.ResolveHolds.
func (k heldKeys) resolve(ctx context.Context, a adminapi.ResolveArguments) ([]share.Resolved, error) {
	negative := func(h adminapi.Head) bool { return h.Offset < 0 }
	if len(a.Heads) == 0 || len(a.Heads) > share.HoldsMax || slices.ContainsFunc(a.Heads, negative) {
		return nil, fmt.Errorf("%w: there must be 1 to %d heads, and no negative offset", errcode.ErrInvalidRequest, share.HoldsMax)
	}

	find := k.resolver(ctx, string(adminapi.ResolveHolds), request.Rule{Groups: acl.Read, Topics: acl.Read, Changes: true})
	topic, err := findGroupPartition(&find, a.GroupPartition)
	if err != nil {
		return nil, err
	}

	// After a handover the hold belongs to the other cluster, which would not learn of the decision.
	if code, text := find.CheckWriter(topic, false, errcode.RequestTimedOut); code != errcode.None {
		return nil, rejection{code, text}
	}

	resolution := share.Resolution{Group: a.Group, ID: share.StateID(a.StateID), Skip: a.Skip}
	for _, h := range a.Heads {
		resolution.Heads = append(resolution.Heads, share.Head{Offset: batch.Offset(h.Offset), Retries: h.Retries})
	}
	results, err := k.h.Node.ResolveHolds(ctx, metadata.PartitionID{Topic: topic.ID, Partition: a.Partition}, resolution)
	if err != nil {
		err = leaderFailure(err)
	}

	k.audit(a, results, err)
	return results, err
}

// audit records the heads that a resolution has changed, or after an error all that it may have changed.
// A skip gives up a record for good, so no offset is left out.
func (k heldKeys) audit(a adminapi.ResolveArguments, results []share.Resolved, err error) {
	var offsets []string
	for i, h := range a.Heads {
		if err != nil || results[i] == share.Applied {
			offsets = append(offsets, fmt.Sprint(h.Offset))
		}
	}

	decision := "retry"
	if a.Skip {
		decision = "skip"
	}
	code, _ := k.h.outcome(err)
	for some := range slices.Chunk(offsets, auditedHeads) {
		detail := fmt.Sprintf("%s %s %s:%d:%s", adminapi.ResolveHolds, decision, a.Topic, a.Partition, strings.Join(some, ","))
		k.c.AuditChange(acl.Group(a.Group).String(), detail, code)
	}
}

// resolver confirms the metadata, because a stale node could take a name for that of an earlier topic.
func (k heldKeys) resolver(ctx context.Context, operation string, rule request.Rule) request.TopicResolver {
	find := k.h.Resolver(ctx, request.Access{Session: k.c.Session, Action: wire.KeyAdmin.String() + " " + operation, Rule: rule})
	find.Confirm()
	return find
}

// findGroupPartition authorizes the group and the topic, and returns the topic.
func findGroupPartition(find *request.TopicResolver, at adminapi.GroupPartition) (*metadata.Topic, error) {
	if at.Group == "" {
		return nil, fmt.Errorf("%w: the group is empty", errcode.ErrInvalidRequest)
	}
	if !find.AuthorizeGroup(at.Group) && !find.Unconfirmed {
		return nil, rejection{errcode.GroupAuthorizationFailed, find.DenialMessage()}
	}

	topic := find.ByName(at.Topic)
	switch {
	case find.Denied || find.Unconfirmed:
		code, text := topicDenial(&find.Guard)
		return nil, rejection{code, text}
	case topic == nil || at.Partition < 0 || int(at.Partition) >= len(topic.Partitions):
		return nil, rejection{errcode.UnknownTopicOrPartition, "the topic or partition does not exist"}
	}
	return topic, find.View.Version().Require(metadata.Version6)
}

// leaderFailure returns the error for a failed call to a partition's leader, which the client may repeat.
func leaderFailure(err error) error {
	if errors.Is(err, share.ErrDiskFull) {
		return rejection{errcode.StorageError, "the disk of the partition's leader is full"}
	}
	return rejection{errcode.NotLeaderOrFollower, "the partition's leader did not respond"}
}

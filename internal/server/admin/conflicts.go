package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const msgNoConflictLeader = "the partition of " + metadata.ConflictsTopic + " with the topic's conflicts has no leader"

// readConflicts handles adminapi.ReadConflicts. Unlike the operations in the table, it needs a right
// on a topic and none on the cluster.
func (h *Handler) readConflicts(ctx context.Context, c *request.Call, encoded []byte) error {
	a, err := adminapi.ReadConflicts.DecodeArguments(encoded)
	if err == nil && (a.Limit < 1 || a.Limit > adminapi.ConflictsMax || a.MaxBytes < 1 || a.MaxBytes > adminapi.ConflictPageBytesMax) {
		err = fmt.Errorf("limit must be 1 to %d, and max_bytes 1 to %d", adminapi.ConflictsMax, adminapi.ConflictPageBytesMax)
	}
	if err != nil {
		return h.replyAdmin(c, errcode.InvalidRequest, errcode.Bound(err.Error()), nil)
	}
	if h.Node.Refresh(ctx) != nil { // a stale node could take the name for that of an earlier topic
		return h.replyAdmin(c, errcode.RequestTimedOut, msgUnconfirmed, nil)
	}
	action := wire.KeyAdmin.String() + " " + string(adminapi.ReadConflicts)
	find := h.Resolver(ctx, request.Access{Session: c.Session, Action: action, Rule: request.Rule{Topics: acl.Read}})
	topic := find.ByName(a.Topic)
	switch conflictTopic := find.View.ConflictsTopic(); {
	case find.Denied || find.Unconfirmed:
		code, text := topicDenial(&find.Guard)
		return h.replyAdmin(c, code, text, nil)
	case topic == nil:
		return h.replyAdmin(c, errcode.UnknownTopicOrPartition, "topic does not exist", nil)
	case conflictTopic == nil:
		return h.replyConflicts(c, adminapi.ConflictPage{Conflicts: []adminapi.Conflict{}, Incomplete: h.whyIncomplete(topic, nil, a)})
	default:
		return h.scanConflicts(ctx, c, conflictTopic, topic, a)
	}
}

func (h *Handler) scanConflicts(ctx context.Context, c *request.Call, conflictTopic, topic *metadata.Topic, a adminapi.ConflictsArguments) error {
	index := deadletter.ConflictsPartition(topic.ID)
	if leader := h.Node.Leadership(conflictTopic, index).Leader; leader > 0 && leader != h.Node.NodeID() {
		return h.replyConflicts(c, adminapi.ConflictPage{Redirect: leader})
	}
	log, _, code := h.LeaderPartition(conflictTopic, index, -1)
	if code != errcode.None || log.ReadIndex(ctx) != nil {
		return h.replyAdmin(c, errcode.NotLeaderOrFollower, msgNoConflictLeader, nil)
	}
	release, ok := h.admit(ctx, scans)
	if !ok {
		return h.replyAdmin(c, errcode.RequestTimedOut, msgBusy, nil)
	}
	release = sync.OnceFunc(release)
	defer release()
	work := c.Meter.StartWork()
	page, err := deadletter.ReadConflicts(log, topic.ID, a)
	if !page.More {
		page.Incomplete = h.whyIncomplete(topic, log, a)
	}
	work.End()
	if errors.Is(err, partition.ErrOutOfRange) { // retention has overtaken the read, so a retry succeeds
		err = raftgroup.ErrNotLeader
	}
	if err != nil {
		code, _ := errcode.Of(err)
		return h.replyAdmin(c, code, h.ErrorMessage(code, err), nil)
	}
	result, err := adminapi.ReadConflicts.EncodeResult(page)
	if err != nil {
		return err
	}
	// A slow reader can delay the response for long, and must not delay other scans. No budget covers
	// the page until then, so only a few large ones may wait.
	if len(result) > request.UnmeteredBytes {
		select {
		case h.operations[holds] <- struct{}{}:
			defer func() { <-h.operations[holds] }()
		default:
			return h.replyAdmin(c, errcode.RequestTimedOut, msgBusy, nil)
		}
	}
	release()
	return h.replyAdmin(c, errcode.None, "", result)
}

// whyIncomplete returns ConflictPage.Incomplete. log is nil if no topic has kept conflicts.
func (h *Handler) whyIncomplete(topic *metadata.Topic, log deadletter.Log, a adminapi.ConflictsArguments) string {
	switch keys := settings.TopicKeys(topic.Settings); {
	case len(a.Key) == 0:
	case keys.Conflict == settings.KeyConflictDrop:
		return "the topic keeps no record of its conflicts with dedup.conflict=drop"
	case keys.Conflict == settings.KeyConflictReject && !h.Node.Topics().KeepsRejectedConflicts():
		return "rejected conflicts are not kept below cluster version 6, or while an ordinary topic is named " + metadata.ConflictsTopic
	case log != nil && deadletter.MayHaveDeleted(log, h.Now().Add(-keys.Window).UnixMilli()):
		return "conflicts from within the topic's dedup.window.ms may have been deleted"
	}
	return ""
}

func (h *Handler) replyConflicts(c *request.Call, page adminapi.ConflictPage) error {
	result, err := adminapi.ReadConflicts.EncodeResult(page)
	if err != nil {
		return err
	}
	return h.replyAdmin(c, errcode.None, "", result)
}

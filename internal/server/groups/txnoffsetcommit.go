package groups

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The first versions of TxnOffsetCommit that add the group's partition to the transaction
// (KIP-890), and that name topics by ID and have two more error codes (KIP-1319).
const txnCommitAddsMin, txnCommitTopicIDMin = 5, 6

// TxnOffsetCommit handles TxnOffsetCommit v0-6. Unknown partitions fail individually, and the
// others are stored together. Call.Decode has authorized the transactional ID, and the transaction
// coordinator checks that the producer ID is the one that it has issued for that ID. It may fail
// with txn.ErrAbandonedConnection.
func (h *Handler) TxnOffsetCommit(c *request.Call, req *kmsg.TxnOffsetCommitRequest) error {
	find := c.LeasedResolver(c.Ctx)
	denied := errcode.None
	if !find.AuthorizeGroup(req.Group) {
		denied = find.DenialCode(errcode.GroupAuthorizationFailed, errcode.NotCoordinator)
	}

	size := commitResponseBytes
	resp := kmsg.NewPtrTxnOffsetCommitResponse()
	resp.Topics = make([]kmsg.TxnOffsetCommitResponseTopic, len(req.Topics))

	// Each partition gets its row now. The codes of the valid ones are set after the commit.
	var offsets []store.Commit
	var codes []*int16 // parallel to offsets
	for i := range req.Topics {
		requested := &req.Topics[i]
		target := commitTarget{missing: denied}
		if denied == errcode.None {
			target = resolveTxnTarget(&find, c.Version(), requested)
		}

		out := &resp.Topics[i]
		out.Topic = requested.Topic
		out.TopicID = requested.TopicID
		out.Partitions = make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(requested.Partitions))
		size += commitTopicBytes + len(requested.Topic) + commitPartitionBytes*len(requested.Partitions)

		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition = p.Partition
			row.ErrorCode = int16(target.code(&find, p.Partition))
			if row.ErrorCode == int16(errcode.None) {
				codes = append(codes, &row.ErrorCode)
				offsets = append(offsets, target.commit(p.Partition, p.Offset, p.LeaderEpoch, p.Metadata))
			}
		}
	}

	if len(offsets) > 0 {
		errs, err := h.commitTransactional(c, req, offsets)
		if errors.Is(err, txn.ErrAbandonedConnection) {
			return err
		}

		// An error of the whole request has no field of its own, so every row repeats it.
		for i, code := range codes {
			*code = txnCommitCode(c.Version(), err)
			if err == nil {
				*code = txnCommitCode(c.Version(), errs[i])
			}
		}
	}

	return c.Reply(size, func() kmsg.Response { return resp })
}

func resolveTxnTarget(find *request.TopicResolver, version int16, t *kmsg.TxnOffsetCommitRequestTopic) commitTarget {
	namesMoreThan := func(partitions int) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.TxnOffsetCommitRequestTopicPartition) bool {
			return int(p.Partition) >= partitions
		})
	}
	target := resolveCommitTarget(find, version >= txnCommitTopicIDMin, t.Topic, t.TopicID, namesMoreThan)
	target.checkWriter(find, false) // the copier uses no transactions
	return target
}

// commitTransactional passes the valid offsets of a request to the coordinator, unless the request
// may be meant for an earlier transaction.
func (h *Handler) commitTransactional(
	c *request.Call, req *kmsg.TxnOffsetCommitRequest, offsets []store.Commit,
) ([]error, error) {
	join := txn.Join{
		Writer: txn.Writer{TransactionalID: req.TransactionalID, Add: c.Version() >= txnCommitAddsMin},
		Pair:   txn.Pair{ID: batch.ProducerID(req.ProducerID), Epoch: batch.Epoch(req.ProducerEpoch)},
	}
	if err := h.TransactionWriters.Admit(kmsg.TxnOffsetCommit, join.Writer, join.Pair, c.Connection); err != nil {
		return nil, err
	}

	member := store.Membership{
		Group:      req.Group,
		Member:     req.MemberID,
		Instance:   req.InstanceID,
		Generation: req.Generation,
	}
	return h.coordinator.CommitTransactional(callerOf(c), join, member, offsets)
}

// txnCommitCode returns the code for a result of the coordinator, which may be nil.
func txnCommitCode(version int16, err error) int16 {
	hasNewCode := errors.Is(err, store.ErrGroupNotFound) || errors.Is(err, consumer.ErrStaleEpoch)
	if hasNewCode && version < txnCommitTopicIDMin {
		return int16(errcode.IllegalGeneration)
	}
	return errcode.OfGroup(err)
}

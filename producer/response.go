package producer

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// rejections are the errors that prove that an attempt stored nothing. Any other may follow the
// append: Kafka returns even NOT_LEADER_OR_FOLLOWER for a batch that the next leader has.
var rejections = []*kerr.Error{
	kerr.ClusterAuthorizationFailed, kerr.CorruptMessage, kerr.InvalidProducerEpoch, kerr.InvalidRecord,
	kerr.InvalidRequiredAcks, kerr.InvalidTimestamp, kerr.InvalidTopicException, kerr.MessageTooLarge,
	kerr.NotEnoughReplicas, kerr.OutOfOrderSequenceNumber, kerr.PolicyViolation, kerr.RecordListTooLarge,
	kerr.TopicAuthorizationFailed, kerr.UnknownProducerID, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition,
	kerr.UnsupportedCompressionType, kerr.UnsupportedForMessageFormat,
}

// response is the result of one attempt to store a batch.
type response struct {
	err       error // nil if the batch is stored
	retriable bool
	notStored bool // this attempt has certainly stored nothing

	// base is the offset of the first record. It is unknown if the broker no longer has it, and lower
	// still for a batch with only duplicates.
	base     int64
	hasNew   bool          // some record was stored
	outcomes wire.Outcomes // nil unless the topic has idempotency keys
	// rejectsConflicts means that the conflicts in outcomes must fail. With an error, the broker accepts
	// the other records once the request names those conflicts.
	rejectsConflicts bool
	// conflict, if not nil, is the index of the record for which a broker has rejected the whole batch,
	// because it cannot accept the other records without it.
	conflict *int

	// leader is the broker's hint of who leads now.
	leader kmsg.ProduceResponseTopicPartitionCurrentLeader
}

// errorOf returns the error of a response partition, or nil if the batch is stored.
func errorOf(p *kmsg.ProduceResponseTopicPartition) *kerr.Error {
	if p.ErrorCode == kerr.DuplicateSequenceNumber.Code {
		return nil
	}
	return kerr.TypedErrorForCode(p.ErrorCode)
}

func newResponse(p *kmsg.ProduceResponseTopicPartition) response {
	r := response{
		base:             p.BaseOffset,
		hasNew:           !wire.IsDuplicate(p),
		outcomes:         wire.OutcomesOf(p),
		rejectsConflicts: wire.RejectsConflicts(p),
		leader:           p.CurrentLeader,
	}
	if p.ErrorCode != 0 {
		r.base = unknown
	}

	code := errorOf(p)
	if code == nil {
		return r
	}

	reason := reasonOf(p.ErrorMessage)
	r.err = withReason(code, reason)
	r.retriable = code.Retriable && code != kerr.CorruptMessage || r.rejectsConflicts

	// OnceMQ rejects a temporary sequence gap with NOT_LEADER_OR_FOLLOWER.
	r.notStored = slices.Contains(rejections, code) || strings.HasSuffix(reason, batch.GapAdvice)

	if index, found := wire.RejectedConflict(p); found && !r.rejectsConflicts {
		r.conflict = &index
	}
	return r
}

// noResponse returns the result of an attempt whose request has failed with err. encoded means that
// the request may have reached a connection.
func noResponse(node int32, err error, encoded bool) response {
	r := response{retriable: true, leader: kmsg.NewProduceResponseTopicPartitionCurrentLeader()}

	network, isNetwork := errors.AsType[*net.OpError](err)
	if !encoded || isNetwork && network.Op == "dial" {
		r.notStored = true
		r.err = fmt.Errorf("broker %d is unreachable: %w", node, err)
	} else {
		r.err = fmt.Errorf("no response from broker %d: %w", node, err)
	}
	return r
}

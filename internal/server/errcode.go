package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
)

// code is a Kafka error code.
type code int16

// The codes that this broker answers.
const (
	codeUnknownServerError         code = -1
	codeNone                       code = 0
	codeOffsetOutOfRange           code = 1
	codeCorruptMessage             code = 2
	codeUnknownTopicOrPartition    code = 3
	codeLeaderNotAvailable         code = 5
	codeNotLeaderOrFollower        code = 6
	codeRequestTimedOut            code = 7
	codeMessageTooLarge            code = 10
	codeOffsetMetadataTooLarge     code = 12
	codeCoordinatorLoadInProgress  code = 14
	codeCoordinatorNotAvailable    code = 15
	codeNotCoordinator             code = 16
	codeInvalidTopic               code = 17
	codeNotEnoughReplicas          code = 19
	codeNotEnoughAfterAppend       code = 20 // NOT_ENOUGH_REPLICAS_AFTER_APPEND
	codeInvalidRequiredAcks        code = 21
	codeIllegalGeneration          code = 22
	codeInconsistentGroupProtocol  code = 23
	codeInvalidGroupID             code = 24
	codeUnknownMemberID            code = 25
	codeInvalidSessionTimeout      code = 26
	codeRebalanceInProgress        code = 27
	codeInvalidCommitOffsetSize    code = 28
	codeInvalidTimestamp           code = 32
	codeUnsupportedVersion         code = 35
	codeTopicAlreadyExists         code = 36
	codeInvalidPartitions          code = 37
	codeInvalidReplicationFactor   code = 38
	codeInvalidReplicaAssignment   code = 39
	codeInvalidConfig              code = 40
	codeNotController              code = 41
	codeInvalidRequest             code = 42
	codeOutOfOrderSequenceNumber   code = 45
	codeInvalidProducerEpoch       code = 47
	codeTransactionalIDNotAllowed  code = 53 // TRANSACTIONAL_ID_AUTHORIZATION_FAILED
	codeStorageError               code = 56
	codeNonEmptyGroup              code = 68
	codeGroupIDNotFound            code = 69
	codeFetchSessionIDNotFound     code = 70
	codeInvalidFetchSessionEpoch   code = 71
	codeFencedLeaderEpoch          code = 74
	codeUnknownLeaderEpoch         code = 75
	codeUnsupportedCompressionType code = 76
	codeOffsetNotAvailable         code = 78
	codeMemberIDRequired           code = 79
	codePreferredNotAvailable      code = 80 // PREFERRED_LEADER_NOT_AVAILABLE
	codeGroupMaxSizeReached        code = 81
	codeFencedInstanceID           code = 82
	codeElectionNotNeeded          code = 84
	codeGroupSubscribedToTopic     code = 86
	codeInvalidRecord              code = 87
	codeUnknownTopicID             code = 100
	codeFetchSessionTopicIDError   code = 106
	codeMismatchedEndpointType     code = 114
	codeUnsupportedEndpointType    code = 115
)

// errorCodes maps every error that the node and its partitions document. partition.ErrRefused and raftgroup.ErrStopped are
// not in it: the code of a refusal is the decision's, and after a stop nothing may be answered.
var errorCodes = []struct {
	err  error
	code code
}{
	{raftgroup.ErrNotLeader, codeNotLeaderOrFollower},
	{partition.ErrTooLarge, codeMessageTooLarge},
	{partition.ErrTimestamp, codeInvalidTimestamp},
	{raftgroup.ErrOffline, codeStorageError},
	{partition.ErrCorrupt, codeStorageError},
	{partition.ErrDiskFull, codeStorageError},
	{partition.ErrTooManyProducers, codeNotEnoughReplicas},
	{partition.ErrNotEnoughReplicas, codeNotEnoughReplicas},
	{raftgroup.ErrLeadershipLost, codeNotEnoughAfterAppend},
	{partition.ErrOutOfRange, codeOffsetOutOfRange},
	{metadata.ErrInvalidName, codeInvalidTopic},
	{metadata.ErrTopicExists, codeTopicAlreadyExists},
	{metadata.ErrUnknownTopic, codeUnknownTopicOrPartition},
	{metadata.ErrInvalidPartitions, codeInvalidPartitions},
	{metadata.ErrInvalidReplication, codeInvalidReplicationFactor},
	{metadata.ErrInvalidAssignment, codeInvalidReplicaAssignment},
	{metadata.ErrInvalidSetting, codeInvalidConfig},
	{session.ErrNotFound, codeFetchSessionIDNotFound},
	{session.ErrEpoch, codeInvalidFetchSessionEpoch},
	{session.ErrTopicID, codeFetchSessionTopicIDError},
	{ErrNoLeader, codeLeaderNotAvailable},
	{ErrElectionNotNeeded, codeElectionNotNeeded},
	{ErrPreferredNotAvailable, codePreferredNotAvailable},
	{coordinator.ErrLoading, codeCoordinatorLoadInProgress},
	{coordinator.ErrNotCoordinator, codeNotCoordinator},
	{controller.ErrOutcomeUnknown, codeRequestTimedOut},
	{classic.ErrMetadataTooLarge, codeOffsetMetadataTooLarge},
	{classic.ErrCommitTooLarge, codeInvalidCommitOffsetSize},
	{classic.ErrIllegalGeneration, codeIllegalGeneration},
	{classic.ErrInconsistentProtocol, codeInconsistentGroupProtocol},
	{classic.ErrInvalidGroupID, codeInvalidGroupID},
	{classic.ErrUnknownMember, codeUnknownMemberID},
	{classic.ErrInvalidSessionTimeout, codeInvalidSessionTimeout},
	{classic.ErrRebalanceInProgress, codeRebalanceInProgress},
	{classic.ErrNonEmptyGroup, codeNonEmptyGroup},
	{classic.ErrGroupNotFound, codeGroupIDNotFound},
	{classic.ErrMemberIDRequired, codeMemberIDRequired},
	{classic.ErrGroupFull, codeGroupMaxSizeReached},
	{classic.ErrFencedInstance, codeFencedInstanceID},
	{classic.ErrGroupSubscribed, codeGroupSubscribedToTopic},
	{classic.ErrStateLimit, codeCoordinatorNotAvailable},
	{context.DeadlineExceeded, codeRequestTimedOut},
	{context.Canceled, codeRequestTimedOut},
}

// codeOf is the code of an error. It is false for one that is not in the table.
func codeOf(err error) (code, bool) {
	for _, e := range errorCodes {
		if errors.Is(err, e.err) {
			return e.code, true
		}
	}
	return codeUnknownServerError, false
}

// groupCode is the code of what a coordinator has answered.
func groupCode(err error) int16 {
	if err == nil {
		return int16(codeNone)
	}
	c, _ := codeOf(err)
	return int16(c)
}

// faultCode is the code of a batch that was refused before any decision about it.
func faultCode(f batch.Fault) code {
	switch f.Class() {
	case batch.ClassCorrupt:
		return codeCorruptMessage
	case batch.ClassTransactional:
		return codeTransactionalIDNotAllowed
	case batch.ClassTimestamp:
		return codeInvalidTimestamp
	default:
		return codeInvalidRecord
	}
}

// faultText says what came, where the header holds it; the fault says what was expected.
func faultText(f batch.Fault, h batch.Header, size int) string {
	switch f {
	case batch.FaultMagic, batch.FaultShort:
		return fmt.Sprintf("%s (%d bytes came)", f, size)
	case batch.FaultLengthBelowHeader, batch.FaultLengthBeyondEnd, batch.FaultTrailing:
		return fmt.Sprintf("%s (the batch has %d bytes by its length field, %d came)", f, h.Size, size)
	case batch.FaultBaseOffset:
		return fmt.Sprintf("%s (%d came)", f, h.BaseOffset)
	case batch.FaultCount:
		return fmt.Sprintf("%s (recordCount %d, lastOffsetDelta %d)", f, h.Count, h.LastOffsetDelta)
	case batch.FaultProducer:
		return fmt.Sprintf("%s (producerId %d, producerEpoch %d, baseSequence %d)", f, h.ProducerID, h.ProducerEpoch, h.BaseSequence)
	case batch.FaultControl, batch.FaultAttributes, batch.FaultCodec, batch.FaultTransactional, batch.FaultTimestampType:
		return fmt.Sprintf("%s (attributes %#x)", f, uint16(h.Attributes))
	default:
		return f.String()
	}
}

// decisionCode is the code of a batch that the partition decided not to store.
func decisionCode(v dedupe.Outcome) (code, bool) {
	switch v {
	case dedupe.Fenced:
		return codeInvalidProducerEpoch, true
	case dedupe.OutOfOrder:
		return codeOutOfOrderSequenceNumber, true
	default:
		return codeUnknownServerError, false
	}
}

// ackCode is the code and the text of a partition's answer. It is false when nothing may be answered: whether the batch
// is stored is not known then, and only a closed connection says so.
func ackCode(ack partition.Ack, h batch.Header) (code, string, bool) {
	switch {
	case ack.Err == nil:
		return codeNone, "", true
	case errors.Is(ack.Err, partition.ErrRejected):
		c, ok := decisionCode(ack.Decision.Outcome)
		return c, decisionText(ack.Decision, h.Identity()), ok
	case errors.Is(ack.Err, raftgroup.ErrStopped):
		return codeUnknownServerError, "", false
	case errors.Is(ack.Err, partition.ErrTooLarge):
		return codeMessageTooLarge, fmt.Sprintf("%v, got %d: send smaller batches, or allow larger ones", ack.Err, h.Size), true
	case errors.Is(ack.Err, partition.ErrDiskFull):
		return codeStorageError, fmt.Sprintf("%v: nothing new is stored until there is room; delete records or topics, keep less (log.retention.*), or make the disk larger, and send this again", ack.Err), true
	case errors.Is(ack.Err, raftgroup.ErrLeadershipLost):
		return codeNotEnoughAfterAppend, fmt.Sprintf("%v: it is not known whether it is stored, and sending it again finds out", ack.Err), true
	default:
		c, ok := codeOf(ack.Err)
		return c, ack.Err.Error(), ok
	}
}

// readCode is the code of a failed read, or of a failed change of the log start: retriable, whatever it was, but for an
// offset that does not exist. Who was cut off, as a leader that was deposed is, cannot know what has become of a change;
// the new leader makes it anew.
func readCode(err error) code {
	if errors.Is(err, raftgroup.ErrStopped) || errors.Is(err, raftgroup.ErrLeadershipLost) {
		return codeNotLeaderOrFollower
	}
	if c, ok := codeOf(err); ok {
		return c
	}
	return codeStorageError
}

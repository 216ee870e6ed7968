// Package errcode defines the Kafka error codes that the broker returns, and maps the errors of
// partitions, metadata and the coordinators to codes and client-facing messages.
//
// Clients decide by the code whether to retry, so a code must never say "not stored" about a batch
// whose outcome is unknown.
package errcode

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
)

// Code is a Kafka error code.
type Code int16

// Name returns Kafka's name for the code, such as OUT_OF_ORDER_SEQUENCE_NUMBER.
func (c Code) Name() string {
	if c == None {
		return "NONE"
	}
	return kerr.TypedErrorForCode(int16(c)).Message
}

// The codes that this broker returns, named after Kafka's.
const (
	UnknownServerError         Code = -1
	None                       Code = 0
	OffsetOutOfRange           Code = 1
	CorruptMessage             Code = 2
	UnknownTopicOrPartition    Code = 3
	LeaderNotAvailable         Code = 5
	NotLeaderOrFollower        Code = 6
	RequestTimedOut            Code = 7
	ReplicaNotAvailable        Code = 9
	MessageTooLarge            Code = 10
	OffsetMetadataTooLarge     Code = 12
	CoordinatorLoadInProgress  Code = 14
	CoordinatorNotAvailable    Code = 15
	NotCoordinator             Code = 16
	InvalidTopic               Code = 17
	NotEnoughReplicas          Code = 19
	NotEnoughAfterAppend       Code = 20 // NOT_ENOUGH_REPLICAS_AFTER_APPEND
	InvalidRequiredAcks        Code = 21
	IllegalGeneration          Code = 22
	InconsistentGroupProtocol  Code = 23
	InvalidGroupID             Code = 24
	UnknownMemberID            Code = 25
	InvalidSessionTimeout      Code = 26
	RebalanceInProgress        Code = 27
	InvalidCommitOffsetSize    Code = 28
	TopicAuthorizationFailed   Code = 29
	GroupAuthorizationFailed   Code = 30
	ClusterAuthorizationFailed Code = 31
	InvalidTimestamp           Code = 32
	UnsupportedSaslMechanism   Code = 33
	IllegalSaslState           Code = 34
	UnsupportedVersion         Code = 35
	TopicAlreadyExists         Code = 36
	InvalidPartitions          Code = 37
	InvalidReplicationFactor   Code = 38
	InvalidReplicaAssignment   Code = 39
	InvalidConfig              Code = 40
	NotController              Code = 41
	InvalidRequest             Code = 42
	PolicyViolation            Code = 44
	OutOfOrderSequenceNumber   Code = 45
	DuplicateSequenceNumber    Code = 46
	InvalidProducerEpoch       Code = 47
	InvalidTxnState            Code = 48
	InvalidProducerIDMapping   Code = 49
	InvalidTransactionTimeout  Code = 50
	TransactionalIDNotAllowed  Code = 53 // TRANSACTIONAL_ID_AUTHORIZATION_FAILED
	SecurityDisabled           Code = 54
	OperationNotAttempted      Code = 55
	StorageError               Code = 56
	LogDirNotFound             Code = 57
	SaslAuthenticationFailed   Code = 58
	ReassignmentInProgress     Code = 60
	NonEmptyGroup              Code = 68
	GroupIDNotFound            Code = 69
	FetchSessionIDNotFound     Code = 70
	InvalidFetchSessionEpoch   Code = 71
	ListenerNotFound           Code = 72
	FencedLeaderEpoch          Code = 74
	UnknownLeaderEpoch         Code = 75
	UnsupportedCompressionType Code = 76
	OffsetNotAvailable         Code = 78
	MemberIDRequired           Code = 79
	PreferredNotAvailable      Code = 80 // PREFERRED_LEADER_NOT_AVAILABLE
	GroupMaxSizeReached        Code = 81
	FencedInstanceID           Code = 82
	ElectionNotNeeded          Code = 84
	NoReassignmentInProgress   Code = 85
	GroupSubscribedToTopic     Code = 86
	InvalidRecord              Code = 87
	UnstableOffsetCommit       Code = 88
	ThrottlingQuotaExceeded    Code = 89
	ProducerFenced             Code = 90
	ResourceNotFound           Code = 91
	DuplicateResource          Code = 92
	UnacceptableCredential     Code = 93
	InvalidUpdateVersion       Code = 95
	FeatureUpdateFailed        Code = 96
	UnknownTopicID             Code = 100
	BrokerIDNotRegistered      Code = 102
	TransactionalIDNotFound    Code = 105
	FetchSessionTopicIDError   Code = 106
	FencedMemberEpoch          Code = 110
	UnreleasedInstanceID       Code = 111
	UnsupportedAssignor        Code = 112
	StaleMemberEpoch           Code = 113
	MismatchedEndpointType     Code = 114
	UnsupportedEndpointType    Code = 115
	InvalidRecordState         Code = 121
	ShareSessionNotFound       Code = 122
	InvalidShareSessionEpoch   Code = 123
	InvalidRegularExpression   Code = 128
	ShareSessionLimitReached   Code = 133
)

// errorCodes maps every documented error of the node and its partitions, with two exceptions. The
// code for partition.ErrRejected depends on the dedupe decision, and after raftgroup.ErrStopped no
// response may be sent.
var errorCodes = []struct {
	err  error
	code Code
}{
	{raftgroup.ErrNotLeader, NotLeaderOrFollower},
	{partition.ErrTooLarge, MessageTooLarge},
	{partition.ErrTimestamp, InvalidTimestamp},
	{partition.ErrKeyless, InvalidRecord},
	{partition.ErrInvalid, InvalidRecord},
	{partition.ErrHandedOver, PolicyViolation},
	{keydedup.ErrKeyMissing, InvalidRecord},
	{keydedup.ErrKeyConflict, InvalidRecord},
	{keyrules.ErrKeyTooLong, InvalidRecord},
	{keydedup.ErrKeysMixed, InvalidRecord},
	{keydedup.ErrKeyRecords, InvalidRecord},
	{keyrules.ErrTooManyKeys, MessageTooLarge},
	{keydedup.ErrTooManyKeys, NotEnoughReplicas},
	{keydedup.ErrKeysBehind, NotEnoughReplicas},
	{keydedup.ErrKeysUnchecked, NotEnoughReplicas},
	{keydedup.ErrConflictsUnwritten, NotEnoughReplicas},
	{keydedup.ErrProbeLimit, NotEnoughReplicas},
	{partition.ErrNotJoined, NotEnoughReplicas},
	{partition.ErrKeyedTopic, InvalidRecord},
	{partition.ErrEndedTransaction, OutOfOrderSequenceNumber},
	{partition.ErrSequenceReused, OutOfOrderSequenceNumber},
	{raftgroup.ErrOffline, StorageError},
	{partition.ErrCorrupt, StorageError},
	{partition.ErrKeysCorrupt, StorageError},
	{partition.ErrDiskFull, StorageError},
	{partition.ErrTooManyProducers, NotEnoughReplicas},
	{partition.ErrNotEnoughReplicas, NotEnoughReplicas},
	{raftgroup.ErrLeadershipLost, NotEnoughAfterAppend},
	{partition.ErrOriginalUnreadable, NotEnoughAfterAppend},
	{partition.ErrCanceled, RequestTimedOut},
	{partition.ErrOutOfRange, OffsetOutOfRange},
	{metadata.ErrInvalidName, InvalidTopic},
	{metadata.ErrTopicExists, TopicAlreadyExists},
	{metadata.ErrUnknownTopic, UnknownTopicOrPartition},
	{metadata.ErrInvalidPartitions, InvalidPartitions},
	{metadata.ErrInvalidReplication, InvalidReplicationFactor},
	{metadata.ErrInvalidAssignment, InvalidReplicaAssignment},
	{metadata.ErrInvalidSetting, InvalidConfig},
	{metadata.ErrNotFinalized, UnsupportedVersion},
	{metadata.ErrUnknownNode, BrokerIDNotRegistered},
	{metadata.ErrConflict, ReassignmentInProgress},
	{metadata.ErrNoReassignment, NoReassignmentInProgress},
	{metadata.ErrMajorityAtRisk, PolicyViolation},
	{metadata.ErrCannotRecover, PolicyViolation},
	{metadata.ErrInvalidCredential, UnacceptableCredential},
	{metadata.ErrUnknownCredential, ResourceNotFound},
	{metadata.ErrTooManyUsers, PolicyViolation},
	{ErrInvalidRequest, InvalidRequest},
	{quota.ErrInvalid, InvalidRequest},
	{acl.ErrInvalid, InvalidRequest},
	{metadata.ErrTooManyACLs, PolicyViolation},
	{metadata.ErrLockOut, PolicyViolation},
	{metadata.ErrMirror, PolicyViolation},
	{adminapi.ErrCheckpointsNeeded, PolicyViolation},
	{ErrGroupDenied, GroupAuthorizationFailed},
	{ErrTopicDenied, TopicAuthorizationFailed},
	{session.ErrNotFound, FetchSessionIDNotFound},
	{session.ErrEpoch, InvalidFetchSessionEpoch},
	{session.ErrTopicID, FetchSessionTopicIDError},
	{ErrNoLeader, LeaderNotAvailable},
	{ErrElectionNotNeeded, ElectionNotNeeded},
	{ErrPreferredNotAvailable, PreferredNotAvailable},
	{coordinator.ErrLoading, CoordinatorLoadInProgress},
	{coordinator.ErrNotCoordinator, NotCoordinator},
	{coordinator.ErrDiskFull, CoordinatorNotAvailable},
	{controller.ErrOutcomeUnknown, RequestTimedOut},
	{store.ErrMetadataTooLarge, OffsetMetadataTooLarge},
	{store.ErrCommitTooLarge, InvalidCommitOffsetSize},
	{store.ErrIllegalGeneration, IllegalGeneration},
	{classic.ErrInconsistentProtocol, InconsistentGroupProtocol},
	{store.ErrInvalidGroupID, InvalidGroupID},
	{store.ErrUnknownMember, UnknownMemberID},
	{classic.ErrInvalidSessionTimeout, InvalidSessionTimeout},
	{classic.ErrRebalanceInProgress, RebalanceInProgress},
	{store.ErrNonEmptyGroup, NonEmptyGroup},
	{store.ErrGroupNotFound, GroupIDNotFound},
	{classic.ErrMemberIDRequired, MemberIDRequired},
	{store.ErrGroupFull, GroupMaxSizeReached},
	{store.ErrFencedInstance, FencedInstanceID},
	{store.ErrGroupSubscribed, GroupSubscribedToTopic},
	{store.ErrStateLimit, CoordinatorNotAvailable},
	{consumer.ErrInvalidRequest, InvalidRequest},
	{consumer.ErrFencedEpoch, FencedMemberEpoch},
	{consumer.ErrUnreleasedInstance, UnreleasedInstanceID},
	{consumer.ErrUnsupportedAssignor, UnsupportedAssignor},
	{consumer.ErrStaleEpoch, StaleMemberEpoch},
	{consumer.ErrInvalidRegex, InvalidRegularExpression},
	{consumer.ErrCommitVersion, UnsupportedVersion},
	{consumer.ErrDisabled, UnsupportedVersion},
	{consumer.ErrNoTopics, CoordinatorLoadInProgress},
	{sharegroup.ErrInvalidRequest, InvalidRequest},
	{sharegroup.ErrFencedEpoch, FencedMemberEpoch},
	{sharegroup.ErrUnknownTopic, UnknownTopicOrPartition},
	{sharegroup.ErrNoOffsets, UnknownTopicOrPartition},
	{sharegroup.ErrNoTopics, CoordinatorLoadInProgress},
	{share.ErrNotLocked, InvalidRecordState},
	{share.ErrTooManyGroups, PolicyViolation},
	{share.ErrDiskFull, StorageError},
	{share.ErrNotLeader, NotLeaderOrFollower},
	{txn.ErrDisabled, TransactionalIDNotAllowed},
	{txn.ErrFenced, InvalidProducerEpoch}, // see OfTransaction
	{txn.ErrProducerID, InvalidProducerIDMapping},
	{txn.ErrInvalidState, InvalidTxnState},
	{txn.ErrTimeout, InvalidTransactionTimeout},
	{txn.ErrTooManyParticipants, InvalidTxnState},
	{txn.ErrNotFound, TransactionalIDNotFound},
	{txn.ErrInvalidID, InvalidRequest},
	{txn.ErrMarkersPending, CoordinatorLoadInProgress},
	{txn.ErrFull, CoordinatorNotAvailable},
	{context.DeadlineExceeded, RequestTimedOut},
	{context.Canceled, RequestTimedOut},
}

// Of returns the code for err. For an unmapped error it returns UnknownServerError and false.
func Of(err error) (Code, bool) {
	for _, e := range errorCodes {
		if errors.Is(err, e.err) {
			return e.code, true
		}
	}
	return UnknownServerError, false
}

// OfGroup returns the code for a result of the group coordinator. err may be nil.
func OfGroup(err error) int16 {
	if err == nil {
		return int16(None)
	}
	c, _ := Of(err)
	return int16(c)
}

// producerFencedFrom has the first version of each API whose clients know PRODUCER_FENCED
// (KIP-588). Produce and TxnOffsetCommit have no such version.
var producerFencedFrom = map[kmsg.Key]int16{kmsg.InitProducerID: 4, kmsg.AddPartitionsToTxn: 2, kmsg.AddOffsetsToTxn: 2, kmsg.EndTxn: 2}

// OfTransaction returns the code for a result of the transaction coordinator in the response to a
// request. err may be nil. Only the errors of package txn are fatal: after any other the request
// may still take effect, and the client must repeat it.
func OfTransaction(err error, request wire.Prefix) Code {
	if err == nil {
		return None
	}
	switch code, _ := Of(err); code {
	case InvalidProducerEpoch:
		if first, ok := producerFencedFrom[kmsg.Key(request.Key)]; ok && request.Version >= first {
			return ProducerFenced
		}
		return code
	case TransactionalIDNotAllowed, InvalidProducerIDMapping, InvalidTxnState, InvalidTransactionTimeout, TransactionalIDNotFound,
		CoordinatorLoadInProgress, NotCoordinator:
		return code
	default:
		return CoordinatorNotAvailable
	}
}

// OfFault returns the code for a batch that failed validation.
func OfFault(f batch.Fault) Code {
	switch f.Class() {
	case batch.ClassCorrupt:
		return CorruptMessage
	case batch.ClassTransactional:
		return TransactionalIDNotAllowed
	case batch.ClassTimestamp:
		return InvalidTimestamp
	default:
		return InvalidRecord
	}
}

// ofDecision returns the code for a batch that the dedupe decision rejected.
func ofDecision(v dedupe.Outcome) (Code, bool) {
	switch v {
	case dedupe.Fenced:
		return InvalidProducerEpoch, true
	case dedupe.OutOfOrder:
		return OutOfOrderSequenceNumber, true
	default:
		return UnknownServerError, false
	}
}

// OfAck returns the code and message for a partition's result. It returns false if the batch may or
// may not be stored and no code can say so; the caller must then close the connection.
func OfAck(ack partition.Ack, h batch.Header) (Code, string, bool) {
	switch {
	case ack.Err == nil && ack.Decision.Reason == dedupe.BeforeLeaderChange:
		return DuplicateSequenceNumber, decisionMessage(ack.Decision, h.Identity()), true
	case ack.Err == nil:
		return None, "", true
	case errors.Is(ack.Err, partition.ErrRejected):
		c, ok := ofDecision(ack.Decision.Outcome)
		return c, decisionMessage(ack.Decision, h.Identity()), ok
	case errors.Is(ack.Err, raftgroup.ErrStopped):
		return UnknownServerError, "", false
	}
	c, ok := Of(ack.Err)
	text, _ := Message(c, ack.Err) // the partition has logged what failed
	switch {
	case errors.Is(ack.Err, partition.ErrTooLarge) && !errors.Is(ack.Err, keyrules.ErrTooManyKeys):
		text += fmt.Sprintf(", got %d: send smaller batches or raise max.message.bytes", h.Size)
	case errors.Is(ack.Err, partition.ErrDiskFull):
		c = StorageError
		text += ": writes are rejected until space is freed; delete records or topics, lower log.retention.*, " +
			"or grow the disk, then retry; if the disk is out of inodes, see `oncemq cluster status`"
	case errors.Is(ack.Err, raftgroup.ErrLeadershipLost), errors.Is(ack.Err, partition.ErrOriginalUnreadable):
		c, text = NotEnoughAfterAppend, text+": the batch may or may not be stored; retry to find out"
	}
	return c, text, ok
}

// OfRead returns the code for a failed read or a failed change of the log start offset. It is
// retriable, except for an offset out of range. A deposed leader cannot know the outcome of a
// change, so the client repeats it at the new leader.
func OfRead(err error) Code {
	if errors.Is(err, raftgroup.ErrStopped) || errors.Is(err, raftgroup.ErrLeadershipLost) {
		return NotLeaderOrFollower
	}
	if c, ok := Of(err); ok {
		return c
	}
	return StorageError
}

// OfChange returns the code for a failed metadata change. If the node is stopping or the metadata
// leader was deposed, the change may still take effect, which REQUEST_TIMED_OUT conveys.
func OfChange(err error) Code {
	if errors.Is(err, raftgroup.ErrStopped) || errors.Is(err, raftgroup.ErrLeadershipLost) {
		return RequestTimedOut
	}
	code, _ := Of(err)
	if code == NotLeaderOrFollower {
		return NotController // the missing leader is the metadata group's
	}
	return code
}

// ErrInvalidRequest means that the arguments of an operation are malformed (code 42).
var ErrInvalidRequest = errors.New("invalid request")

// ErrTopicDenied means that the ACLs do not allow an operation on a topic (code 29).
var ErrTopicDenied = errors.New("not authorized for a topic")

// ErrGroupDenied means that the ACLs do not allow an operation on a consumer group (code 30).
var ErrGroupDenied = errors.New("not authorized for the group")

// Errors of a preferred leader election.
var (
	// ErrNoLeader means that the partition currently has no leader (code 5).
	ErrNoLeader = errors.New("partition has no leader")
	// ErrElectionNotNeeded means that the preferred replica already leads (code 84).
	ErrElectionNotNeeded = errors.New("preferred replica is already the leader")
	// ErrPreferredNotAvailable means that the preferred replica is down, drained or not in sync
	// (code 80).
	ErrPreferredNotAvailable = errors.New("preferred replica is not in sync, or its node is drained")
)

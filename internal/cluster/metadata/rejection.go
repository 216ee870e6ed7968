package metadata

import (
	"errors"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// The reasons for rejecting a change of topics or settings. Result.Rejected wraps every reason in
// this file with details.
var (
	ErrTopicExists        = errors.New("topic already exists")
	ErrUnknownTopic       = errors.New("unknown topic")
	ErrInvalidName        = errors.New("invalid topic name")
	ErrInvalidPartitions  = errors.New("invalid number of partitions")
	ErrInvalidReplication = errors.New("invalid replication factor")
	ErrInvalidAssignment  = errors.New("invalid replica assignment")
	ErrInvalidSetting     = errors.New("invalid setting")
	ErrInvalidTopicID     = errors.New("invalid topic ID")
)

// The reasons for rejecting the creation of a cluster or the registration of a node.
var (
	ErrInvalidNode    = errors.New("invalid node")
	ErrInvalidCluster = errors.New("invalid cluster")
	// ErrClusterExists means that the CreateCluster of another node came first.
	ErrClusterExists = errors.New("cluster already exists")
	// ErrNoCluster rejects every command that comes before CreateCluster.
	ErrNoCluster = errors.New("cluster does not exist yet")
	// ErrProducerIDBlocksExhausted means that the next block would exceed ProducerIDBlockMax.
	ErrProducerIDBlocksExhausted = errors.New("producer ID blocks are exhausted")
)

// The reasons for rejecting a change of nodes or replicas. Result.Rejected wraps them with details.
var (
	// ErrNotFinalized means that the cluster version is too low. Its own text names Version2.
	ErrNotFinalized = error(versionError(Version2))
	ErrUnknownNode  = errors.New("unknown node")
	ErrDiskRetired  = errors.New("data directory is retired")
	// ErrMajorityAtRisk means that giving up a disk or a replica could lose acknowledged records.
	ErrMajorityAtRisk = errors.New("a Raft group would lose its majority")
	// ErrConflict means that another change came first.
	ErrConflict = errors.New("conflicting change")
	// ErrNoReassignment means that there is no reassignment to cancel.
	ErrNoReassignment = errors.New("no reassignment is in progress")
)

// The reasons for rejecting a change of a user.
var (
	ErrInvalidCredential = errors.New("unacceptable credential")
	ErrUnknownCredential = errors.New("credential does not exist")
	ErrTooManyUsers      = errors.New("too many users")
)

// Rejections of the ACL commands, besides acl.ErrInvalid.
var (
	ErrTooManyACLs = errors.New("too many ACLs")
	// ErrLockOut means that a change of the mode would leave its caller unable to undo it.
	ErrLockOut = errors.New("enforcing ACLs would lock the caller out")
)

// otherRejection is the code of every reason that has none of its own.
const otherRejection = 1

// rejectionCodes numbers the reasons, so that the metadata leader can pass one to the node that
// forwarded the command. The codes are part of the peer protocol and never change.
var rejectionCodes = []error{
	otherRejection: errors.New("rejected"),

	2:  ErrTopicExists,
	3:  ErrUnknownTopic,
	4:  ErrInvalidName,
	5:  ErrInvalidPartitions,
	6:  ErrInvalidReplication,
	7:  ErrInvalidTopicID,
	8:  ErrInvalidNode,
	9:  ErrInvalidCluster,
	10: ErrClusterExists,
	11: ErrNoCluster,
	12: ErrProducerIDBlocksExhausted,
	13: ErrInvalidAssignment,
	14: ErrInvalidSetting,
	15: ErrNotFinalized,
	16: ErrUnknownNode,
	17: ErrDiskRetired,
	18: ErrMajorityAtRisk,
	19: ErrConflict,
	20: ErrNoReassignment,
	21: ErrInvalidCredential,
	22: ErrUnknownCredential,
	23: ErrTooManyUsers,
	24: quota.ErrInvalid,
	25: acl.ErrInvalid,
	26: ErrTooManyACLs,
	27: ErrLockOut,
	28: ErrMirror,
}

// EncodeRejection returns the code and text with which Result.Rejected is sent to another node. The
// code of nil is 0.
func EncodeRejection(rejected error) (code int, text string) {
	if rejected == nil {
		return 0, ""
	}
	code = otherRejection
	for i, reason := range rejectionCodes {
		if errors.Is(rejected, reason) {
			code = i
		}
	}
	return code, rejected.Error()
}

// DecodeRejection reverses EncodeRejection. The error has the given text, and wraps the reason if
// this release knows the code.
func DecodeRejection(code int, text string) error {
	if code == 0 {
		return nil
	}
	if code < 0 || code >= len(rejectionCodes) {
		code = otherRejection
	}
	return &remoteRejection{rejectionCodes[code], text}
}

// remoteRejection is a rejection that another node has sent.
type remoteRejection struct {
	reason error
	text   string
}

func (r *remoteRejection) Error() string { return r.text }
func (r *remoteRejection) Unwrap() error { return r.reason }

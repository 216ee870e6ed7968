package request

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Node is what the server needs from the node it runs on. It must be safe for concurrent use.
type Node interface {
	Cluster
	Topics
	Membership
	Backup
	// Execute commits a command, such as a change of users, ACLs or a consumer group's settings, and
	// returns once Topics shows it. It fails with an error of package metadata, such as
	// ErrNotFinalized, or with a context error, after which the change may still take effect.
	Execute(ctx context.Context, command metadata.Command) error
	// ProducerIDFor returns a producer ID that is unique in the cluster for all time, and belongs to
	// the principal unless that is anonymous. It waits at most 5 s. An error is retriable.
	ProducerIDFor(ctx context.Context, p security.Principal) (batch.ProducerID, error)
	// ShareProgress asks the confirmed leaders of partitions, on any node, about a share group. It
	// returns one result for each, in order, within 10 s.
	ShareProgress(ctx context.Context, group string, partitions []metadata.PartitionID) []share.LeaderProgress
	// ShareDefaults returns the defaults that share groups have, or would get if they were created now. It
	// leaves out a group whose coordinator had to be asked, and has not replied within 4 s.
	ShareDefaults(ctx context.Context, groups []string) map[string]settings.ShareDefaults
	// ExportShares is ShareProgress with the group's deliveries, and needs cluster version 6. It passes
	// the size of each result's deliveries to reserve, concurrently. An error of that replaces the result.
	// It also reserves 0 bytes before it asks a leader.
	ExportShares(ctx context.Context, group string, partitions []metadata.PartitionID, reserve func(bytes int) error) []share.LeaderProgress
	// ShareHolds asks a partition's confirmed leader for a page of held keys, and ResolveHolds has it reopen
	// or skip 1 to share.HoldsMax heads. Both need cluster version 6 and end within 3 s. An error is
	// retriable, and a resolution may still be applied after it.
	ShareHolds(ctx context.Context, p metadata.PartitionID, q share.HoldsQuery) (share.HoldsPage, error)
	ResolveHolds(ctx context.Context, p metadata.PartitionID, r share.Resolution) ([]share.Resolved, error)
}

// Cluster is the node's view of its cluster.
type Cluster interface {
	NodeID() int32
	// ClusterID returns the cluster ID in Kafka's format: 16 bytes in unpadded base64url.
	ClusterID() string
	// Brokers returns all nodes with their advertised addresses.
	Brokers() []metadata.Broker
	// Up reports whether this node sees node as up and serving clients.
	Up(node int32) bool
	// ServesAsFollower reports whether consumers should read from the followers on a node, which may
	// be this one. It does not block.
	ServesAsFollower(node int32) bool
	// ReadsHung reports whether a read from this node's disk hangs. It does not block.
	ReadsHung() bool
	// Disk describes this node's data directory.
	Disk() Disk
}

// Disk describes a data directory and its file system.
type Disk struct {
	Dir           string // absolute path
	Usable, Total int64  // in bytes; -1 if unknown
}

// Leadership is a node's view of a partition's leader, which may be on another node.
type Leadership = leadertable.Leadership

// NewTopic describes a topic to create.
type NewTopic struct {
	Name string
	// Partitions is the partition count, at least 1. Replication is the replication factor, or -1
	// for the default. Both are ignored if Assignment is set.
	Partitions  int32
	Replication int16
	// Assignment lists each partition's replicas, preferred leader first. If nil, the cluster
	// chooses.
	Assignment [][]int32
	// Settings holds the topic's validated config overrides.
	Settings map[string]string
}

// Topics gives access to the cluster's topics, their leaders, and this node's replicas. If a method
// that changes something returns a context error, the change may still take effect.
type Topics interface {
	// Topics returns an immutable snapshot of the metadata.
	Topics() *metadata.View
	// Refresh waits, for at most about 2 s, until Topics reflects everything committed before the
	// call. After an error, topics missing from the snapshot may exist.
	Refresh(ctx context.Context) error
	// Leased reports whether a later call of Topics shows every completed deletion and change of
	// idempotency keys, and no topic whose name has been reused. It does not block.
	Leased() bool
	// Partition returns the local replica, or nil and false if there is none or it is not open yet.
	Partition(topic [16]byte, index int32) (Partition, bool)
	// KeyCounts returns what this node has counted about a partition's idempotency keys as its
	// leader. It is cheap.
	KeyCounts(topic [16]byte, index int32) keydedup.Counts
	// Leadership returns what this node knows about a partition's leader. It is cheap.
	Leadership(topic *metadata.Topic, partition int32) Leadership
	// ElectLeader transfers leadership to the partition's first replica and waits until it leads.
	// It fails with errcode.ErrNoLeader, errcode.ErrElectionNotNeeded,
	// errcode.ErrPreferredNotAvailable or a context error.
	ElectLeader(ctx context.Context, topic *metadata.Topic, partition int32) error
	// CreateTopic returns once every partition of the new topic has a ready leader. With
	// validateOnly it changes nothing and returns the partitions and replicas that the topic would
	// have. It fails with an error of package metadata or a context error.
	CreateTopic(ctx context.Context, topic NewTopic, validateOnly bool) (*metadata.Topic, error)
	// InternalTopic returns a topic of the table in package metadata, creating it if necessary. It
	// fails like CreateTopic, or like the topic's Traits.CheckCreate.
	InternalTopic(ctx context.Context, name string) (*metadata.Topic, error)
	// DeleteTopic returns once the topic's local replicas are closed; their files are removed
	// later. It never deletes another topic of the same name. It fails with
	// metadata.ErrUnknownTopic if the topic is already deleted, a replication error if it was not
	// deleted now, or a context error.
	DeleteTopic(ctx context.Context, topic *metadata.Topic) error
	// AwaitDeletions waits until no node accepts writes to a topic that Topics shows as deleted. It
	// fails with raftgroup.ErrStopped or a context error.
	AwaitDeletions(ctx context.Context) error
	// AwaitChanges is like AwaitDeletions for every change that Topics shows.
	AwaitChanges(ctx context.Context) error
	// ClusterTime returns the time that most nodes agree on. It does not block.
	ClusterTime() time.Time
	// AlterTopic applies a validated config change and returns once the local replicas use it. It
	// fails with an error of package metadata or a context error.
	AlterTopic(ctx context.Context, topic *metadata.Topic, change metadata.Change) error
	// AlterNodes is like AlterTopic for one node or for metadata.AllNodes.
	AlterNodes(ctx context.Context, node int32, change metadata.Change) error
	// AddPartitions grows a topic to count partitions and returns once the new ones have ready
	// leaders. assignment lists their replicas as in NewTopic. With validateOnly it changes
	// nothing. It fails like CreateTopic, or with metadata.ErrUnknownTopic.
	AddPartitions(ctx context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error
}

// Partition is a local replica of a partition. It must be safe for concurrent use. Errors come from
// packages partition and raftgroup, or from the context.
type Partition interface {
	Log
	// Submit hands one batch to the partition. One caller's batches are decided in submission
	// order. Submit does not block if the submission has a claim. It fails only if the partition is
	// stopped, and then calls neither ReleaseBuffer nor Done, and leaves the claim to the caller.
	Submit(*partition.Submission) error
	// Cancel ends the wait of a submission soon, with partition.ErrCanceled unless it has another
	// result. Its batch may still be stored. Cancel does not block, and may be repeated.
	Cancel(*partition.Submission)
	// ExpectRetry reports a batch that got a retriable error without being submitted, so that the
	// sequence gap is not reported as a loss. It does not block.
	ExpectRetry(batch.Identity)
	// DeleteRecords advances the log start offset to before, or to the high watermark if before is
	// -1. It returns the durable log start offset, which may be higher. It fails with
	// partition.ErrOutOfRange if before is above the high watermark or below -1. After a context
	// error the offset may still advance.
	DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error)
	// DeleteMirrored is DeleteRecords for a mirror's copier.
	DeleteMirrored(ctx context.Context, before batch.Offset, fence partition.Fence) (batch.Offset, error)
	// ReadIndex returns nil if this replica was the serving leader at some point after the call.
	// Status then reflects everything committed at that point.
	ReadIndex(ctx context.Context) error
	// Producers returns the producer state, including everything applied before the call. It must
	// not be modified.
	Producers(ctx context.Context) (partition.Producers, error)
	// OpenTransactions returns the open transactions, ascending by producer ID.
	OpenTransactions(ctx context.Context) ([]txn.Open, error)
	// LookUpKey returns where the confirmed leader holds an idempotency key, or nil if it does not.
	LookUpKey(ctx context.Context, key []byte) (*keydedup.HeldKey, error)
	// Shares returns the API for share groups.
	Shares() Shares
	// Size returns the replica's size on disk in bytes.
	Size() int64
	// Status must be cheap: every request calls it.
	Status() partition.Status
}

// Log is the read side of a partition. It ends at the high watermark.
type Log interface {
	// Available describes what Read with minOne would append.
	Available(from batch.Offset, maxBytes int) (partition.Availability, error)
	// Read appends up to maxBytes of whole batches to dst, starting with the one that contains
	// from. With minOne it appends the first batch even if that exceeds maxBytes.
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	// Fresh returns the file ranges of the batches that Read would append without minOne, or nil if
	// they may not be sent unverified.
	Fresh(from batch.Offset, maxBytes int) []seglog.Range
	// AvailableStable, ReadStable and FreshStable are for read_committed consumers, and end at the
	// last stable offset. ReadStable has no minOne, and also returns the aborted transactions that
	// have a batch or marker among the appended ones. FreshStable returns nil if there may be any.
	AvailableStable(from batch.Offset, maxBytes int) (partition.Availability, error)
	ReadStable(dst []byte, from batch.Offset, maxBytes int) ([]byte, []txnstate.Listed, error)
	FreshStable(from batch.Offset, maxBytes int) []seglog.Range
	// EpochEnd returns the end offset of a leader epoch, and the epoch of the last record before
	// it. Both are -1 for an epoch that has not started.
	EpochEnd(epoch int32) (last int32, end batch.Offset, err error)
	// FindTime returns the offset of the first batch whose max timestamp is at least timestamp, or
	// limit if there is none. NewestTime returns the largest timestamp, or -1. Both search from the
	// batch that contains from up to limit, which must not exceed the high watermark.
	FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error)
	NewestTime(from, limit batch.Offset) (int64, error)
	// Watch notifies w once, at the next change of the high watermark, log start offset,
	// Status.Ready, Status.Following or Status.Term, unless Unwatch is called first. The last
	// stable offset changes only with one of the first two. w must neither block nor call the
	// partition.
	Watch(w partition.Watcher)
	Unwatch(w partition.Watcher)
}

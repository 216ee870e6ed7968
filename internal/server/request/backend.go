package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Node is what the server needs of the node that it runs in. Its methods are called from many goroutines.
type Node interface {
	Cluster
	Topics
	// NextProducerID gives a producer id that no node of this cluster gave before and none will again. It answers
	// from memory; an error means "not yet".
	NextProducerID() (batch.ProducerID, error)
}

// Cluster is what the node knows of the cluster it belongs to.
type Cluster interface {
	NodeID() int32
	// ClusterID is the cluster's id in the form that Kafka prints: 16 bytes, base64url without padding.
	ClusterID() string
	// Brokers are the nodes that clients can connect to, at the addresses that they advertise.
	Brokers() []metadata.Broker
	// Up tells whether a node is up, as far as this one sees.
	Up(node int32) bool
	// Disk is where this node keeps its data.
	Disk() Disk
}

// Disk is a data directory, and the disk that it lies on.
type Disk struct {
	Dir           string // absolute
	Usable, Total int64  // in bytes; -1: not known
}

// Leadership is what a node knows of who leads a partition, on whichever node that is.
type Leadership struct {
	// Leader leads and serves the partition; -1: none is known at the moment.
	Leader int32
	// Epoch is the newest leader epoch that is known, from 1 upwards. It never goes backwards.
	Epoch int32
	// InSync are the nodes whose replicas are in sync, a subset of those that have one. Nobody may change it.
	InSync []int32
	// Ready says that there is a Leader.
	Ready bool
}

// NewTopic is a topic that is to be created.
type NewTopic struct {
	Name string
	// Partitions is how many there shall be, at least 1, and Replication how many replicas each has; -1 stands for the
	// default. With an Assignment neither counts.
	Partitions  int32
	Replication int16
	// Assignment has the nodes of each partition's replicas, the preferred leader first; nil: the cluster chooses.
	Assignment [][]int32
	// Settings are those that the topic has of its own, checked.
	Settings map[string]string
}

// Topics are the topics of the cluster, who leads their partitions, and the partitions that this node has.
type Topics interface {
	// Topics is a snapshot that does not change any more.
	Topics() *metadata.View
	// Refresh waits until Topics shows all that was committed when it was called, for about 2 s at most. An error says that
	// this could not be learned: then what Topics does not show may exist.
	Refresh(ctx context.Context) error
	// Partition is false, with a nil Partition, when this node has no such partition or has not opened it yet.
	Partition(topic [16]byte, index int32) (Partition, bool)
	// Leadership is what this node knows of who leads a partition of a topic, wherever that is. It is cheap.
	Leadership(topic *metadata.Topic, partition int32) Leadership
	// ElectLeader has the preferred leader of a partition, the first of its replicas, take over, and returns when it
	// leads. Errors are ErrNoLeader, ErrElectionNotNeeded and ErrPreferredNotAvailable, or of ctx: then it may come to
	// lead nevertheless.
	ElectLeader(ctx context.Context, topic *metadata.Topic, partition int32) error
	// CreateTopic returns when each partition of the new topic has a ready leader. With validateOnly it changes nothing,
	// and what it returns has the partitions and replicas that the topic would have. Errors are those of package meta,
	// or of ctx: then the topic may exist nevertheless, or soon.
	CreateTopic(ctx context.Context, topic NewTopic, validateOnly bool) (*metadata.Topic, error)
	// OffsetsTopic returns the topic in which consumer groups are kept, which is created when there is none. Errors are as of
	// CreateTopic.
	OffsetsTopic(ctx context.Context) (*metadata.Topic, error)
	// DeleteTopic returns when the partitions of the topic on this node are closed; its files go later. It
	// deletes the topic that it is given and no other one of the same name. Errors are meta.ErrUnknownTopic when it is
	// gone already, those of package replica when it was not deleted now, or of ctx: then it may be deleted
	// nevertheless, or soon.
	DeleteTopic(ctx context.Context, topic *metadata.Topic) error
	// AwaitDeletions waits until no node accepts writes to a topic that Topics shows as deleted. Errors
	// are raftgroup.ErrStopped and ctx's.
	AwaitDeletions(ctx context.Context) error
	// AlterTopic changes the settings of a topic, which are checked. It returns when the partitions here obey. Errors are those
	// of package meta, or of ctx: then they may be changed nevertheless, or soon.
	AlterTopic(ctx context.Context, topic *metadata.Topic, change metadata.Change) error
	// AlterNodes is AlterTopic for the settings of a node, or of meta.AllNodes.
	AlterNodes(ctx context.Context, node int32, change metadata.Change) error
	// AddPartitions gives a topic more partitions, so that it has count, and returns when each new one has a ready leader.
	// assignment has the nodes of the new ones' replicas, as in NewTopic; nil: the cluster chooses. With validateOnly it
	// changes nothing. Errors are as of CreateTopic, and meta.ErrUnknownTopic.
	AddPartitions(ctx context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error
}

// Partition is a replica of a partition on this node. Its methods are called from many goroutines.
type Partition interface {
	Log
	// Submit hands over one batch. Batches submitted by one caller are decided in that order. It waits while the
	// partition has accepted as many bytes as it may hold, and fails only when the partition is stopped: then
	// neither Taken nor Done of the submission is called.
	Submit(*partition.Submission) error
	// DeleteRecords moves the log start up to before, or up to the high watermark when before is -1, and returns the
	// log start when that is on disk: it may be higher. It fails with partition.ErrOutOfRange when before is above the
	// high watermark or otherwise negative, with another error of package replica, or with that of ctx: then the log
	// start may be moved nevertheless.
	DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error)
	// Confirm returns nil when this replica led and served at a moment after the call: what was committed then is in its
	// Status. Errors are those of package replica, or of ctx.
	ReadIndex(ctx context.Context) error
	// Producers is what the partition remembers of its producers, all counted in that was committed before the call. Nobody
	// may change it. Errors are those of package replica, or of ctx.
	Producers(ctx context.Context) (partition.Producers, error)
	// Size is how many bytes the partition has on the disk.
	Size() int64
	// Status is cheap: every request asks for it.
	Status() partition.Status
}

// Log is what a reader needs of a partition. From the high watermark on there is nothing.
type Log interface {
	// Available is how many bytes Read would append, the first batch counted even if it is larger than maxBytes.
	Available(from batch.Offset, maxBytes int) (int, error)
	// Read appends whole batches below the high watermark to dst, beginning with the one that holds from, as many
	// as fit into maxBytes; with minOne the first one even if it does not fit.
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	// Fresh is where the batches lie that Read would append without minOne, when they may be sent without being read; else nil.
	Fresh(from batch.Offset, maxBytes int) []seglog.Range
	// EpochEnd says where the records of a leader epoch end, and of which epoch the last one before is; both are -1 for an
	// epoch that has not begun.
	EpochEnd(epoch int32) (last int32, end batch.Offset, err error)
	// FindTime is the offset of the first batch that has a record of at least that timestamp, by its header, from the one that
	// holds from on and below limit; limit when there is none. NewestTime is the largest timestamp of the same batches; -1 when
	// there is none. The limit is at most the high watermark.
	FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error)
	NewestTime(from, limit batch.Offset) (int64, error)
	// Watch has w told, once, of the next change of the high watermark, the log start, Status.Ready or Status.Term, unless
	// Unwatch comes first. It is told without a wait, and must not call the partition then.
	Watch(w partition.Watcher)
	Unwatch(w partition.Watcher)
}

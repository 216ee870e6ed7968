package partition

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// The failures with which a partition ends a submission. A refusal is no failure of the partition: it is
// ErrRefused with the decision beside it.
var (
	// ErrRefused: the decision says that this batch must not be stored (Kafka codes 45 and 47).
	ErrRejected = errors.New("batch refused")
	// ErrTooLarge: the batch is larger than max.message.bytes and not a retry of a stored one (Kafka code 10).
	ErrTooLarge = errors.New("batch larger than max.message.bytes")
	// ErrTimestamp: a record is older or newer than message.timestamp.before.max.ms and .after.max.ms allow, and the batch no
	// retry of a stored one (Kafka code 32).
	ErrTimestamp = errors.New("timestamp out of bounds")
	// ErrDiskFull: the disk has too little room left for new batches; the batch was never accepted (Kafka code 56).
	ErrDiskFull = errors.New("disk is full")
	// ErrTooManyProducers: a new producer, and the partition or the node remembers as many as it may, none of which
	// it may forget yet; the batch was never accepted (Kafka code 19). The text says which cap, and when it can go on.
	ErrTooManyProducers = errors.New("too many producers")
	// ErrDamaged: what was to be read is stored, and the disk gives back something else (Kafka code 56).
	ErrCorrupt = errors.New("stored data is damaged")
	// ErrOutOfRange: the offset lies below the log start or above the log end (Kafka code 1).
	ErrOutOfRange = errors.New("offset out of range")
	// ErrNotEnoughReplicas: fewer replicas are in sync than min.insync.replicas asks for; the batch was never accepted
	// (Kafka code 19).
	ErrNotEnoughReplicas = errors.New("fewer replicas in sync than min.insync.replicas")
)

// Done receives the end of one submission.
type Completion interface {
	// Taken says that the partition needs the bytes of the batch no more. It is called exactly once, before Done.
	ReleaseBuffer()
	// Done delivers the answer, exactly once, from the partition's goroutine; it must not block.
	Done(Ack)
}

// Submission is one batch on its way into a partition.
type Submission struct {
	// Batch is the whole record batch. It belongs to the partition, which writes base offset and term into it,
	// until Done.Taken is called.
	Batch  []byte
	Header batch.Header
	// Oldest is the smallest timestamp of its records, in milliseconds since 1970, math.MaxInt64 when none has one; the largest is
	// in the header.
	MinTimestamp int64
	// Acks is what the producer waits for: -1 for the commit and min.insync.replicas, 1 and 0 for the leader's disk.
	Acks int16
	// Term is the only one in which the batch may be stored, else it ends with ErrNotLeader; 0: any. So nobody writes by what
	// he knows of a log in which another leader has written since.
	Term batch.Term
	Done Completion
}

// submissionBytes is about what a submission costs beside its batch, in the mailbox, in Raft and in flight: without it, batches
// of one small record would take many times the bound on what is accepted.
const submissionBytes = 512

// held is what the submission counts for in the mailbox, in bytes.
func (s *Submission) held() int { return s.Header.Size + submissionBytes }

// Ack is the answer to a Submission.
type Ack struct {
	// Base is the offset of the batch's first record: where it was stored, now or by the original of which it is
	// a retry. -1 when Err is set.
	Base batch.Offset
	// LogStart is the partition's log start offset when the answer was made.
	LogStart batch.Offset
	// Decision is set when Err is nil or ErrRefused.
	Decision dedupe.Decision
	// Err is nil, or one of this package's errors, possibly wrapped.
	Err error
}

// Status is what a partition says of itself to readers. It is a snapshot.
type Status struct {
	// Ready: this replica leads and has applied the first entry of its own term. Until then every read and write
	// gets a retriable answer.
	Ready bool
	// Term is the Raft term, Kafka's leader epoch. It never goes backwards.
	Term batch.Term
	// LogStart is the first offset that may be read, HighWatermark the first that may not be read yet, NextOffset
	// the first that is not stored yet. LogStart <= HighWatermark <= NextOffset.
	LogStart, HighWatermark, NextOffset batch.Offset
	// Producers is how many producers the partition remembers, those of accepted batches counted.
	Producers int
	// OldestIdle is how long the least recently used of them that may be evicted has been idle by log time: at least
	// so long, as of the last look; 0 when there is none, or the partition is offline. Every expiry and eviction looks anew.
	OldestIdle time.Duration
	// Offline is why the partition can neither store nor read; nil while it can.
	Offline error
	// Diverged: when they were last compared, this replica remembered its producers otherwise than the leader.
	Diverged bool
	// Leader is the replica that leads, as far as this one knows; 0: unknown.
	Leader seglog.ReplicaID
	// InSync are the replicas in sync, ascending, this one included; of a leader only. Nobody may change it.
	InSync []seglog.ReplicaID
}

// Settings are what a partition obeys, named here as those of brokers are. Several partitions may share them; they do not change:
// Partition.Obey gives others.
type Settings struct {
	// MaxMessageBytes is the largest batch that is stored (message.max.bytes).
	MaxMessageBytes int
	// TimestampBeforeMax and TimestampAfterMax are how many milliseconds the timestamp of a record may lie before the broker's
	// clock, and after it (log.message.timestamp.before.max.ms and .after.max.ms), from 0 upwards.
	TimestampBeforeMax, TimestampAfterMax int64
	// ProducerExpiration is how long a producer is silent before it is forgotten (producer.id.expiration.ms).
	// ProducerEvictionMinAge is how long at least, when a cap is reached (producer.id.eviction.min.age.ms).
	ProducerExpiration, ProducerEvictionMinAge time.Duration
	// ProducersMax is how many producers a partition remembers (producer.id.max.per.partition), from 1 upwards.
	ProducersMax int
	// Retention is how long records are kept, by their timestamps (log.retention.ms); < 0: for ever.
	Retention time.Duration
	// RetentionBytes is how many bytes of a partition are kept (log.retention.bytes); < 0: all.
	RetentionBytes int64
	// LagMax is how long a replica that is not level with its leader counts as in sync (replica.lag.time.max.ms); 0: 30 s.
	LagMax time.Duration
	// SegmentAge is the log time after which a segment is not appended to any more (log.roll.ms), SegmentBytes its size
	// (log.segment.bytes); 0: as the log was opened.
	SegmentAge   time.Duration
	SegmentBytes int64
	// MinInSync is on how many replicas a batch must be on disk before acks=all is answered (min.insync.replicas); what is not
	// more than Raft's majority asks for nothing.
	MinInSync int
}

// Host is what a replica needs of its node while it runs. No method may block.
type Host interface {
	raftgroup.Host

	// DiskFull says that no new batch is to be accepted.
	DiskFull() bool
	// MetadataStale reports that the node cannot tell whether the partition's topic still exists
	// and has the same settings. The replica then rejects batches, deletes and expires nothing,
	// and transfers leadership.
	MetadataStale() bool
	// ProducerExpirationMin is how long a producer must be idle before it expires, if that is
	// longer than Settings.ProducerExpiration: the other nodes may be configured differently.
	ProducerExpirationMin() time.Duration
	// ReserveProducer counts one more producer of the node; false, and nothing is counted, at the node's cap
	// (producer.id.max.per.node).
	ReserveProducer() bool
	// CountProducers adds n to the node's count of producers, whatever the cap says: those that are there already
	// when a partition is opened (n > 0), and those that were forgotten, or are of a partition that is closed
	// (n < 0).
	CountProducers(n int)
	// Forgot tells that an entry of this replica has made its group forget n producers: for want of room when evicted, else
	// because they were silent for long.
	ProducersRemoved(n int, evicted bool)
}

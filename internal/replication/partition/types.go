package partition

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Errors of submissions and reads, in addition to those of packages raftgroup and keydedup. They
// may be wrapped.
var (
	// ErrRejected means that the batch failed the sequence or epoch check. Ack.Decision has the
	// reason (Kafka error codes 45 and 47).
	ErrRejected = errors.New("batch rejected")
	// ErrTooLarge means that the batch exceeds max.message.bytes and is not a retry of a stored
	// batch (Kafka error code 10).
	ErrTooLarge = keydedup.ErrTooLarge
	// ErrTimestamp means that a record violates message.timestamp.before.max.ms or
	// message.timestamp.after.max.ms, and the batch is not a retry of a stored batch (Kafka error
	// code 32).
	ErrTimestamp = errors.New("timestamp out of bounds")
	// ErrKeyless means that the topic is compacted, Submission.Keyless is set, and the batch is not
	// a retry of a stored batch (Kafka error code 87).
	ErrKeyless = errors.New("a compacted topic accepts no record without a key")
	// ErrInvalid means that Submission.Invalid is set and the batch is not a retry of a stored
	// batch. The submitter has the reason and the Kafka error code.
	ErrInvalid = errors.New("invalid batch")
	// ErrHandedOver means that Settings.HandedOverTo is set, and the batch is not a retry of a stored
	// batch (Kafka error code 44).
	ErrHandedOver = errors.New("the topic is read-only here")
	// ErrDiskFull means that the disk has too little space for new batches. The batch was not
	// accepted (Kafka error code 56).
	ErrDiskFull = errors.New("disk is full")
	// ErrTooManyProducers means that the producer is new, the partition or node is at its producer
	// limit, and no producer can be evicted yet. The batch was not accepted (Kafka error code 19).
	// The message names the limit and the wait.
	ErrTooManyProducers = errors.New("too many producers")
	// ErrCorrupt means that a read found corrupt data (Kafka error code 56).
	ErrCorrupt = errors.New("stored data is corrupt")
	// ErrOutOfRange means that the offset is below the log start offset or above the log end, or
	// that a mirrored batch does not start at the log end (Kafka error code 1).
	ErrOutOfRange = errors.New("offset out of range")
	// ErrNotEnoughReplicas means that the ISR is smaller than min.insync.replicas. The batch was
	// not accepted (Kafka error code 19).
	ErrNotEnoughReplicas = errors.New("fewer replicas in sync than min.insync.replicas")
	// ErrCanceled means that Replica.Cancel ended the wait. The batch may or may not be stored
	// (Kafka error code 7).
	ErrCanceled = errors.New("wait canceled")
)

// Completion receives the outcome of one submission.
type Completion interface {
	// ReleaseBuffer returns ownership of Submission.Batch. It is called exactly once, before Done.
	ReleaseBuffer()
	// Done delivers the response, exactly once, on the loop goroutine or in Replica.Cancel. It must
	// not block.
	Done(Ack)
}

// Submission is a request to append one record batch.
type Submission struct {
	// Batch is the whole record batch. The partition owns it until Done.ReleaseBuffer is called,
	// and writes the base offset, the term and any log append time into it.
	Batch  []byte
	Header batch.Header
	// MinTimestamp is the smallest record timestamp in Unix milliseconds, or math.MaxInt64 if no
	// record has one. The largest is in Header.
	MinTimestamp int64
	// Acks is 1 or 0 to wait for the commit, and -1 to wait for min.insync.replicas too. With 0,
	// dedup.conflict=reject acts like dead-letter.
	Acks int16
	// Term, if not 0, is the only term in which the batch may be stored; in any other it fails with
	// raftgroup.ErrNotLeader. It fences a writer whose view of the log predates another leader's
	// writes.
	Term batch.Term
	// End, if not 0, is the offset that must follow the batch; otherwise it fails with
	// raftgroup.ErrNotLeader. By it, a partition's only writer has no batch stored after one that
	// was rejected.
	End batch.Offset
	// Mirror, if not nil, means that the batch is for a mirror, and has passed batch.CheckMirrored.
	// It fails with ErrOutOfRange unless the log ends at its base offset, and with
	// raftgroup.ErrNotLeader if Mirror returns false. Of the fields below, only Keys, Done and
	// Claim apply to it.
	Mirror Fence
	// Keyless means that a record has no key, which a compacted topic does not allow.
	Keyless bool
	// AnySize exempts the batch from Settings.MaxMessageBytes. Its writer must keep it within the
	// highest value of that setting.
	AnySize bool
	// Invalid means that the batch must not be stored. A retry of a stored batch is still
	// acknowledged; any other fails with ErrInvalid.
	Invalid bool
	// Keys, if not nil, is what Status.KeyScheme extracts from the batch. It spares the partition a
	// job that does the same. The partition may clear the field. The keys must not be modified or
	// reused, not even after Done.
	Keys *keyrules.Keys
	// KeySource, unless nil or zero, is where the partition must look for idempotency keys. A retry
	// of a stored batch is acknowledged anyway; any other fails with raftgroup.ErrNotLeader.
	KeySource *wire.KeySource
	// KnownConflicts, with wire.KeySource.Isolates, is what an earlier rejection of this batch has
	// told the client.
	KnownConflicts wire.Outcomes
	// Probes is set if the client may not read the topic.
	Probes keydedup.ProbeLimit
	// Transaction must be set for a transactional batch. Such a batch waits as with an Acks of -1.
	Transaction *txn.Writer
	Done        Completion
	// Claim, if set, is the ClaimBytes of the batch plus the keydedup.ClaimBytes of Keys. The
	// partition releases it as the memory is freed, which may be before or after Done.
	Claim memlimit.Claim
	// StoredLate, if not nil, is called on the loop goroutine if the batch is stored although Done
	// gets ErrCanceled. It must not block.
	StoredLate func(batch.Header)

	marker *txn.Marker // see NewMarkerSubmission
	// reused, if not nil, names the original whose sequences the batch has, while its idempotency
	// keys decide on it.
	reused   *dedupe.Decision
	canceled atomic.Bool
}

// identity returns the identity under which the batch is decided and stored.
func (s *Submission) identity() batch.Identity {
	if s.reused != nil {
		return batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}
	}
	return s.Header.Identity()
}

// submissionBytes approximates a submission's overhead in the mailbox, in Raft and in flight.
// Without it, tiny batches would use many times raftgroup.MaxHeldBytes.
const submissionBytes = 512

// held returns the bytes that the submission holds at first.
func (s *Submission) held() int {
	if s.Keys != nil {
		return s.Header.Size + submissionBytes + int(keydedup.ClaimBytes(len(s.Keys.List), s.Keys.RawBytes()))
	}
	return s.Header.Size + submissionBytes
}

// ClaimBytes returns the memory that a partition needs for a batch of size bytes.
func ClaimBytes(size int) int64 { return int64(size) + submissionBytes }

// Ack is the response to a Submission.
type Ack struct {
	// Base is the offset of the batch's first record; for a retry, that of the original. It is -1
	// if Err is set, and for a success with the reason dedupe.BeforeLeaderChange. For a batch whose
	// idempotency keys were all stored before, it is the offset of the originals or
	// keydedup.NoOffset.
	Base batch.Offset
	// LogStart is the log start offset at the time of the response.
	LogStart batch.Offset
	// Decision is set if Err is nil or ErrRejected. Its AppendTime is also set for a new batch.
	Decision dedupe.Decision
	// Duplicates is the number of records that were dropped for their idempotency keys. It is 0 for
	// a retry. Conflicts is the number of those that differ from their originals.
	Duplicates, Conflicts int32
	// Originals has each record's original, if all were dropped and the submission has
	// wire.KeySource.Unmixed. It is nil for a retry.
	Originals []wire.Original
	// Outcomes says what became of each record, if the partition has idempotency keys and the
	// submission has wire.KeySource.Outcomes. It is nil for a retry.
	Outcomes wire.Outcomes
	// RejectsConflicts means that the client must fail the conflicts in Outcomes. It needs
	// wire.KeySource.Isolates.
	RejectsConflicts bool
	// Reuse says whether the batch has the sequences of one with other records. It is NotReused if
	// Err is set.
	Reuse Reuse
	// Err is nil or an error of this package, of raftgroup or of keydedup, possibly wrapped.
	Err error
}

// Status is a point-in-time view of a partition.
type Status struct {
	// Ready means that this replica is the leader and has applied the first entry of its term.
	// Until then all writes get a retriable error, and so do reads unless Following is set.
	Ready bool
	// Following means that this replica is online and knows another one as the leader.
	Following bool
	// Term is the Raft term, which is Kafka's leader epoch. It never decreases.
	Term batch.Term
	// LogStart is the first readable offset, HighWatermark the first that is not readable yet, and
	// NextOffset the first that is not assigned yet. LogStart <= HighWatermark <= NextOffset.
	LogStart, HighWatermark, NextOffset batch.Offset
	// LastStable is the first offset of the oldest open transaction, or else HighWatermark. It is
	// at least LogStart. OpenTransactions counts those of the applied state.
	LastStable       batch.Offset
	OpenTransactions int
	// Gaps has the newest offset gaps below HighWatermark. It must not be modified.
	Gaps gaps.List
	// Lost covers the offsets that an operator has given up, and that no deletion has passed since.
	Lost lostrange.Range
	// LogEnd is the offset after a follower's last record, committed or not. It is set only with
	// Following.
	LogEnd batch.Offset
	// ShareGroups is the number of share groups in the applied state.
	ShareGroups int
	// Producers is the number of known producers, including those with batches in flight.
	Producers int
	// OldestIdle is the idle time, in log time, of the least recently used evictable producer as of
	// the last scan. Every expiry and eviction scans again. It is 0 if there is none or the
	// partition is offline.
	OldestIdle time.Duration
	// Offline is why the partition can neither write nor read, or nil.
	Offline error
	// ReadOnly means that the intact records can be read although Offline is set; see OpenReadOnly.
	ReadOnly bool
	// ChecksumComparison is the result of the last checksum entry that was verified.
	ChecksumComparison ChecksumComparison
	// Diverged means that the producer state differed from the leader's at the last checksum
	// comparison.
	Diverged bool
	// LostEntries means that the log lacks entries that this follower has acknowledged.
	LostEntries bool
	// Leader is the known leader, or 0. LastLeader keeps its value while there is none.
	Leader, LastLeader raftid.Replica
	// InSync is the ISR in ascending order, including this replica. It is set only on a leader and
	// must not be modified.
	InSync []raftid.Replica
	// Current has bit i set if InSync[i] lags by at most a second.
	Current uint64
	// Compaction is the content of the last applied compact entry.
	Compaction sections.Compaction
	// Withholding means that this replica serves no records below Compaction.Mark until it has
	// cleaned up to there.
	Withholding bool
	// Compression is from the latest Settings. The submitter of a batch applies it.
	Compression Compression
	// NeedsKeys is Compaction.Compact of the latest Settings.
	NeedsKeys bool
	// KeyScheme computes Submission.Keys. It is nil until the log has an entry that enables
	// idempotency keys.
	KeyScheme *keyrules.Scheme
	// KeysHeld is the number of applied idempotency keys that count. KeyWindow is how long they
	// last: dedup.window.ms, or less after early evictions or a change of the settings. It is 0
	// with dedup.by=none.
	KeysHeld  int64
	KeyWindow time.Duration
	// KeysUnread is the most offsets whose keys the partition has yet to learn, or 0.
	KeysUnread int64
	// KeyTotals sums the counts of all applied entries.
	KeyTotals keyrules.Counts

	aborted     *txnstate.Index
	sparseEnd   batch.Offset // see stateMachine.sparseEnd
	appendTimes appendTimes
	// keysRevision is that of the applied key settings.
	keysRevision uint64
}

// Compression is a topic's compression.type with the level of that codec. The zero value is
// compression.type=producer.
type Compression struct {
	// Enforced means that a batch in another codec is recompressed before it is submitted.
	Enforced bool
	// Codec is numbered as in the batch attributes: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
	Codec int
	// Level is in Kafka's range for the codec: -1 or 1 to 9 for gzip, 1 to 17 for lz4, and -131072
	// to 22 for zstd. It is 0 for the others.
	Level int
	// MaxBatchBytes is Settings.MaxMessageBytes, which limits a batch before and after
	// recompression.
	MaxBatchBytes int
}

// Settings configure a partition; the comments give the broker-level names. A Settings value may be
// shared and must not be modified. Replica.ApplyConfig replaces it.
type Settings struct {
	// MaxMessageBytes is the size of the largest accepted batch (message.max.bytes).
	MaxMessageBytes int
	// Compression is reported in Status; the partition stores batches as they are submitted.
	Compression Compression
	// TimestampBeforeMax and TimestampAfterMax are how many milliseconds a record timestamp may be
	// before and after the broker's clock (log.message.timestamp.before.max.ms and .after.max.ms).
	// Both are at least 0.
	TimestampBeforeMax, TimestampAfterMax int64
	// LogAppendTime gives new batches the leader's time (log.message.timestamp.type).
	LogAppendTime bool
	// ProducerExpiration is the idle time after which a producer expires
	// (producer.id.expiration.ms). ProducerEvictionMinAge is the minimum idle time for eviction at
	// a producer limit (producer.id.eviction.min.age.ms).
	ProducerExpiration, ProducerEvictionMinAge time.Duration
	// RejectReuse gives ErrSequenceReused to a batch that would otherwise get ReuseAcknowledged
	// (producer.sequence.reuse).
	RejectReuse bool
	// ProducersMax is the partition's producer limit, at least 1 (producer.id.max.per.partition).
	ProducersMax int
	// Retention is how long a record is kept after the later of its timestamp and its append
	// (log.retention.ms). Negative means forever.
	Retention time.Duration
	// RetentionBytes is the retained size of a partition (log.retention.bytes). Negative means
	// unlimited.
	RetentionBytes int64
	// LagMax is how long a lagging replica stays in the ISR (replica.lag.time.max.ms). 0 means 30
	// s.
	LagMax time.Duration
	// SegmentAge is the age at which a segment is rolled (log.roll.ms). SegmentBytes is the
	// segment size (log.segment.bytes); 0 keeps the size that the log was opened with.
	SegmentAge   time.Duration
	SegmentBytes int64
	// MinInSync is how many replicas must fsync a batch before acks=all succeeds
	// (min.insync.replicas). A majority is always required, and all replicas always suffice.
	MinInSync int
	// Compaction is the cleanup policy and the settings of log compaction.
	Compaction Compaction
	// Keys configures idempotency keys (dedup.*). It must not be enabled while Host.Rules is below
	// dedupe.Rules2. Its field Hashed is ignored; see keydedup.Host.HashesPayloads.
	Keys keyrules.Settings
	// KeysRevision is the revision of the topic's settings that Keys is from. Settings in the log
	// that have a higher one stay in force.
	KeysRevision uint64
	// PlannedPromotion means that the topic was a mirror, and was compared with its source when it was
	// promoted.
	PlannedPromotion bool
	// HandedOverTo, if not empty, is the ID of the cluster that has taken the topic over. The partition
	// then stores no new batch, apart from the markers of its open transactions.
	HandedOverTo string
	// KeyIndex is zero except in tests. It is read when the partition first uses keys.
	KeyIndex keyindex.Options
	// RangesPerFrame is 0 except in tests, where it replaces txnstate.RangesPerFrame.
	RangesPerFrame int
}

// Compaction holds a partition's cleanup policy (log.cleanup.policy) and the settings of log
// compaction. The zero value is the policy delete.
type Compaction struct {
	// Compact is set if the policy includes compact. The durations and the ratio apply only then.
	Compact bool
	// NoDelete is set if the policy lacks delete. Settings.Retention and Settings.RetentionBytes
	// must then be negative.
	NoDelete bool
	// DeleteRetention is the minimum time for which a tombstone is kept
	// (log.cleaner.delete.retention.ms).
	DeleteRetention time.Duration
	// MinLag is the age below which a record is not compacted, and MaxLag the age at which it is
	// compacted whatever the dirty ratio (log.cleaner.min.compaction.lag.ms and .max.). MaxLag is
	// at least MinLag and at most 100 years.
	MinLag, MaxLag time.Duration
	// MinDirtyRatio is the fraction of uncompacted bytes, from 0 to 1, above which the partition is
	// compacted (log.cleaner.min.cleanable.ratio).
	MinDirtyRatio float64
}

// Host is the node that runs a partition. No method may block.
type Host interface {
	raftgroup.Host
	keydedup.Host
	keydedup.TopicHost
	TransactionHost

	// Shares returns what the leader needs for share groups. It is called only after a request to
	// Replica.Shares.
	Shares() sharequeue.Host
	// DiskFull reports that the disk has no space for this partition's new batches. The replica
	// then avoids leadership.
	DiskFull() bool
	// DiskLow reports that the disk is below its low-water mark, whether or not DiskFull.
	DiskLow() bool
	// ClaimSpace reports whether a new batch that takes this many bytes may be written.
	ClaimSpace(bytes int) bool
	// MetadataStale reports that the node cannot tell whether the partition's topic still exists
	// and has the same settings. The replica then rejects batches, deletes and expires nothing,
	// and transfers leadership.
	MetadataStale() bool
	// Conditions returns further reasons why this partition's replica should give up the
	// leadership if it leads, or decline it otherwise.
	Conditions(leads bool) raftgroup.Conditions
	// ClockCorrection returns what to add to the node's wall clock to get the time that most nodes
	// agree on.
	ClockCorrection() time.Duration
	// ProducerExpirationMin is how long a producer must be idle before it expires, if that is
	// longer than Settings.ProducerExpiration: the other nodes may be configured differently.
	ProducerExpirationMin() time.Duration
	// RecoveringReplicas returns the cap on min.insync.replicas of a partition that has not grown
	// back since a restore or the recovery of a lost majority, and otherwise 0.
	RecoveringReplicas() int
	// Rules returns the newest version of the deduplication rules that every node of the cluster
	// supports. A partition with an older one switches at its next batch.
	Rules() uint16
	// RecordsAppendTimes reports whether every node of the cluster knows append time entries.
	RecordsAppendTimes() bool
	// ReserveProducer adds one to the node's producer count. At the limit
	// (producer.id.max.per.node) it returns false and adds nothing.
	ReserveProducer() bool
	// CountProducers adds n to the node's producer count regardless of the limit. n is positive for
	// existing producers when a partition opens, and negative when producers are removed or the
	// partition closes.
	CountProducers(n int)
	// ProducersRemoved reports that an entry proposed by this replica has evicted or expired n
	// producers.
	ProducersRemoved(n int, evicted bool)
	// CountResend reports that a producer has begun an epoch with a record that it had stored
	// before.
	CountResend()
}

package keydedup

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Errors of submissions to a partition with idempotency keys. They may be wrapped. A retry of a
// stored batch gets none of them.
var (
	// ErrTooLarge is partition.ErrTooLarge. Here it means that the batch has too many keys, or that it
	// or the copy of a conflict would exceed a limit (Kafka error code 10).
	ErrTooLarge = errors.New("batch larger than max.message.bytes")
	// ErrKeyMissing means that a record has no idempotency key and dedup.missing is reject (Kafka
	// error code 87).
	ErrKeyMissing = keyrules.ErrMissingKey
	// ErrKeyConflict means that a key was stored with another payload and dedup.conflict is reject
	// (Kafka error code 87).
	ErrKeyConflict = keyrules.ErrConflict
	// ErrKeysMixed comes from wire.KeySource.Unmixed (INVALID_RECORD, 87).
	ErrKeysMixed = errors.New("batch has both new records and duplicates")
	// ErrKeyRecords means that the batch's records are malformed (Kafka error code 87).
	ErrKeyRecords = errors.New("cannot read the idempotency keys of the batch")
	// ErrTooManyKeys means that the partition is at dedup.keys.max and its oldest keys are younger
	// than dedup.window.min.ms. The batch was not accepted (Kafka error code 19).
	ErrTooManyKeys = keyrules.ErrFull
	// ErrKeysBehind means that the disk does not keep up with the keys. The batch was not accepted
	// (Kafka error code 19).
	ErrKeysBehind = errors.New("idempotency keys arrive faster than the disk handles them")
	// ErrKeysUnchecked means that another partition of a topic with dedup.scope=topic cannot say
	// whether it holds the batch's keys. The batch was not accepted (Kafka error code 19).
	ErrKeysUnchecked = errors.New("cannot check the idempotency keys")
	// ErrConflictsUnwritten means that the batch has conflicts that cannot be committed to
	// __dedup_conflicts. The batch was not accepted (Kafka error code 19).
	ErrConflictsUnwritten = errors.New("cannot store the conflicts in __dedup_conflicts")
)

// RecordsError is an ErrKeyConflict, ErrKeysMixed or ErrProbeLimit that names the records.
type RecordsError struct {
	// Deltas are ascending offset deltas. Without wire.KeySource.Unmixed, there is only the first.
	// An ErrProbeLimit has none.
	Deltas []int32
	// Outcomes is set for an ErrKeyConflict or ErrProbeLimit with wire.KeySource.Isolates.
	Outcomes wire.Outcomes
	err      error
}

func (e *RecordsError) Error() string { return e.err.Error() }

func (e *RecordsError) Unwrap() error { return e.err }

// NoOffset is partition.Ack.Base for a batch that had only duplicates, unless their originals are
// consecutive and in order. It stays negative when a client adds the index of a record.
const NoOffset = keyrules.NoOffset

// keyBytes approximates the memory of an unapplied key: in its submission, its frame and the head.
const keyBytes = 96

// intentBytes approximates the memory of a key in a keyround.Round.
const intentBytes = 96

// ClaimBytes returns the memory that a partition needs for Batch.Keys with this many keys
// and this many RawBytes.
func ClaimBytes(keys, rawBytes int) int64 {
	if rawBytes == 0 {
		return int64(keys) * keyBytes
	}
	return int64(keys)*(keyBytes+intentBytes) + int64(rawBytes)
}

// Job is a kind of work on idempotency keys that must not run on the loop goroutine.
type Job int

// The kinds of Job.
const (
	// JobLookup reads key runs. Clients wait for it.
	JobLookup Job = iota
	// JobInquiry reads key runs for an Inquiry.
	JobInquiry
	// JobRewrite decompresses batches, to extract and look up their keys, to compute checksums or
	// to remove duplicates. Clients wait for it.
	JobRewrite
	// JobCompare reads the originals of retries, and may decompress both to compare them. Clients
	// wait for it. Partitions without idempotency keys have it too.
	JobCompare
	// JobResend reads and compares batches like JobCompare, for a producer's new epoch. No client
	// waits for it.
	JobResend
	// JobDigest reads batches like JobCompare, to keep their digests. A deletion waits for it.
	JobDigest
	// JobLearn reads stored records to learn their keys. No client waits for it.
	JobLearn
	// JobFlush writes a memtable.
	JobFlush
	// JobMerge merges key runs or drops expired ones. It may take minutes.
	JobMerge
)

// Counts counts records on the leader. A retry of a stored batch counts nothing.
type Counts struct {
	// Duplicates were dropped. Conflicts have a known key and another payload, and were dropped or
	// rejected.
	Duplicates, Conflicts int64
	// Missing have no idempotency key, and were stored or rejected.
	Missing int64
	// OtherCase are the Missing ones with a header whose name differs from dedup.header only in
	// case. Spelling is such a name.
	OtherCase int64
	Spelling  string
	// EvictedEarly lost their keys to dedup.keys.max before the end of the window.
	EvictedEarly int64
	// WithoutRecordKey have an idempotency key but no record key, so a duplicate may go to another
	// partition.
	WithoutRecordKey int64
}

// Host is what idempotency keys need from the node. No method may block. A partition that has
// never had keys calls only RunKeyJob and KeyCodecs, for JobCompare, JobResend and JobDigest.
type Host interface {
	// RunKeyJob runs job once, soon, on another goroutine. A replica has at most one job of each
	// kind at a time. Jobs of different kinds must not wait for each other.
	RunKeyJob(kind Job, job func())
	// KeyMergePause returns the function that one JobMerge job calls about every 2 MiB, or nil.
	// That function may block. Its error aborts the merge, which is repeated later.
	KeyMergePause() func() error
	// KeyBudget returns the node's memory budget (dedup.memory.bytes).
	KeyBudget() *keyindex.Budget
	// KeyCodecs returns the codecs of the jobs that decompress batches.
	KeyCodecs() *keyrules.Codecs
	// NewKeySecret returns an unpredictable secret for a partition's fingerprints. Queries are
	// cheaper between partitions that get the same one.
	NewKeySecret() keyrules.Secret
	// CountKeys adds to the node's counters.
	CountKeys(Counts)

	// A node always chooses the newest of these formats. The simulator also writes the older ones,
	// so that it covers the logs that have them.

	// ReplicatesKeyCounts reports whether to write keyrules.Counts to the log.
	ReplicatesKeyCounts() bool
	// HashesPayloads reports whether to set keyrules.Settings.Hashed.
	HashesPayloads() bool
	// DigestKind returns the kind of digest to write.
	DigestKind() keyrules.DigestKind
}

// TopicHost connects a partition to the others of its topic, and to __dedup_conflicts. No method
// may block. Each calls its function exactly once, on any goroutine, and that function does not
// block.
type TopicHost interface {
	// Partition returns the partition's index.
	Partition() int32
	// After calls f after d.
	After(d time.Duration, f func())
	// QueryKeys passes q to NewQuery on the leaders of the partitions in to, which may be
	// none. done gets their replies in that order, soon after keyround.Timeout at the latest. A
	// partition that has not replied has the zero Reply, and must not cost the others theirs.
	QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply))
	// WriteConflicts commits each conflict to __dedup_conflicts, as acks=all would, and fails after
	// keyround.Timeout without progress. It may be repeated for the same records. Without
	// conflicts, it tests whether a write could succeed. Only an error that wraps ErrTooLarge is
	// final.
	WriteConflicts(c Conflicts, done func(error))
}

// Conflicts names the records of a batch that have a known idempotency key and another payload.
type Conflicts struct {
	// Batch is a copy of the submitted batch, and may be compressed.
	Batch  []byte
	Header batch.Header
	// Scheme finds the key of a record.
	Scheme *keyrules.Scheme
	// Deltas holds the records' ascending offset deltas, and must not be modified. Originals holds
	// their originals, each with a partition index, and with the offset -1 unless it is committed.
	Deltas    []int32
	Originals []wire.Original
	// Rejected means that the sender gets an error for these records.
	Rejected bool
	// Optional means that the write succeeds without a copy if the cluster cannot have
	// __dedup_conflicts. Only dedup.conflict=dead-letter has made sure that it can.
	Optional bool
}

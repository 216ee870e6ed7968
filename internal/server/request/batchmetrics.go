package request

import (
	"errors"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// batchLabels are the label values of oncemq_batches_total.
type batchLabels struct{ verdict, cause string }

// reasonLabels maps each dedupe decision to its labels.
var reasonLabels = [...]batchLabels{
	dedupe.NoProducer:                  {"stored", "no_producer"},
	dedupe.UnknownProducer:             {"stored", "first_contact"},
	dedupe.UnknownProducerMaybeExpired: {"stored", "first_contact_forgotten"},
	dedupe.NextInSequence:              {"stored", "next_in_sequence"},
	dedupe.NewEpoch:                    {"stored", "new_epoch"},
	dedupe.InWindow:                    {"duplicate", "in_window"},
	dedupe.BeforeLeaderChange:          {"duplicate", "before_leader_change"},
	dedupe.OldEpoch:                    {"fenced", "old_epoch"},
	dedupe.Gap:                         {"out_of_order", "gap"},
	dedupe.Stale:                       {"out_of_order", "stale"},
	dedupe.EpochNotFromZero:            {"out_of_order", "epoch_not_from_zero"},
	dedupe.UnknownProducerNotFromZero:  {"out_of_order", "first_contact_not_zero"},
}

// errorLabels maps partition errors to their labels. "postponed" batches were not stored and
// clients retry them; "uncertain" ones may or may not be stored.
var errorLabels = []struct {
	err error
	batchLabels
}{
	{partition.ErrTooLarge, batchLabels{"refused", "too_large"}},
	{partition.ErrTimestamp, batchLabels{"refused", "invalid_timestamp"}},
	{partition.ErrKeyless, batchLabels{"refused", "invalid_record"}},
	{partition.ErrKeyRecords, batchLabels{"refused", "invalid_record"}},
	{partition.ErrKeyMissing, batchLabels{"refused", "missing_key"}},
	{partition.ErrKeyConflict, batchLabels{"refused", "key_conflict"}},
	{partition.ErrTooManyKeys, batchLabels{"postponed", "too_many_keys"}},
	{partition.ErrKeysBehind, batchLabels{"postponed", "keys_behind"}},
	{raftgroup.ErrLeadershipLost, batchLabels{"uncertain", "leadership_lost"}},
	{raftgroup.ErrStopped, batchLabels{"uncertain", "stopped"}},
	{partition.ErrCanceled, batchLabels{"uncertain", "timed_out"}},
	{ErrShareFull, batchLabels{"postponed", "share_full"}},
	{partition.ErrDiskFull, batchLabels{"postponed", "disk_full"}},
	{partition.ErrTooManyProducers, batchLabels{"postponed", "too_many_producers"}},
	{partition.ErrNotEnoughReplicas, batchLabels{"postponed", "not_enough_replicas"}},
	{raftgroup.ErrOffline, batchLabels{"postponed", "offline"}},
	{raftgroup.ErrNotLeader, batchLabels{"postponed", "not_leader"}},
}

// rejectionLabels maps the codes with which the server rejects a batch to their labels.
var rejectionLabels = map[errcode.Code]batchLabels{
	errcode.CorruptMessage:            {"refused", "corrupt"},
	errcode.InvalidRecord:             {"refused", "invalid_record"},
	errcode.InvalidTimestamp:          {"refused", "invalid_timestamp"},
	errcode.MessageTooLarge:           {"refused", "too_large"},
	errcode.TransactionalIDNotAllowed: {"refused", "transactional"},
	errcode.UnknownTopicOrPartition:   {"refused", "unknown_partition"},
	errcode.TopicAuthorizationFailed:  {"refused", "denied"},
	errcode.UnknownTopicID:            {"refused", "unknown_partition"},
	errcode.NotLeaderOrFollower:       {"postponed", "not_leader"},
}

// The labels of all other partition errors and codes, so that every batch is counted.
var (
	otherError     = batchLabels{"uncertain", "other"}
	otherRejection = batchLabels{"refused", "invalid_request"}
)

// knownKeys labels a batch whose records all have known idempotency keys.
var knownKeys = batchLabels{"duplicate", "known_keys"}

// initBatches creates every series of oncemq_batches_total, so that its first increase shows.
func (m *Metrics) initBatches() {
	for reason, l := range reasonLabels {
		m.byReason[reason] = m.batches.WithLabelValues(l.verdict, l.cause)
	}
	all := slices.AppendSeq([]batchLabels{otherError, otherRejection, knownKeys}, maps.Values(rejectionLabels))
	for _, e := range errorLabels {
		all = append(all, e.batchLabels)
	}
	for _, l := range all {
		m.batches.WithLabelValues(l.verdict, l.cause)
	}
}

// CountBatch counts a partition's result for a produced batch.
func (m *Metrics) CountBatch(h *batch.Header, ack *partition.Ack) {
	switch {
	case ack.Err == nil && ack.Duplicates > 0:
		m.countDeduplicated(*h, ack)
	case ack.Err == nil:
		m.byReason[ack.Decision.Reason].Inc()
		if ack.Decision.Outcome == dedupe.Duplicate {
			m.retriedRecords[ack.Decision.Reason].Add(int64(h.Count))
		} else {
			m.CountStored(*h)
		}
	case errors.Is(ack.Err, partition.ErrRejected):
		m.byReason[ack.Decision.Reason].Inc()
	default:
		for _, u := range errorLabels {
			if errors.Is(ack.Err, u.err) {
				m.batches.WithLabelValues(u.verdict, u.cause).Inc()
				return
			}
		}
		m.batches.WithLabelValues(otherError.verdict, otherError.cause).Inc()
	}
}

// countDeduplicated counts a batch that was stored without some or all of its records. Its bytes
// count in proportion.
func (m *Metrics) countDeduplicated(h batch.Header, ack *partition.Ack) {
	m.knownKeyRecords.Add(int64(ack.Duplicates))
	stored := h.Count - ack.Duplicates
	if stored == 0 {
		m.batches.WithLabelValues(knownKeys.verdict, knownKeys.cause).Inc()
		return
	}
	m.byReason[ack.Decision.Reason].Inc()
	h.Size, h.Count = int(int64(h.Size)*int64(stored)/int64(h.Count)), stored
	m.CountStored(h)
}

// CountStored counts the records and bytes of a newly stored batch.
func (m *Metrics) CountStored(h batch.Header) {
	m.storedRecords.Add(float64(h.Count))
	m.storedBytes.Add(float64(h.Size))
}

// CountRejectedBatch counts a produced batch that the server, not its partition, has found fault
// with.
func (m *Metrics) CountRejectedBatch(code errcode.Code) {
	l, ok := rejectionLabels[code]
	if !ok {
		l = otherRejection
	}
	m.batches.WithLabelValues(l.verdict, l.cause).Inc()
}

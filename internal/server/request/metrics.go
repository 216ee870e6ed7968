package request

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// Metrics holds the server's counters and histograms. Gauges are computed at scrape time by the
// server.
type Metrics struct {
	batches                                                                 *prometheus.CounterVec
	byReason                                                                [len(reasonLabels)]prometheus.Counter
	storedRecords, storedBytes, fetchedRecords, fetchedBytes, SendfileBytes prometheus.Counter
	ProducerIDs, ConnsAccepted, ConnsRejected, Preempted                    prometheus.Counter
	errors, HandshakeFailures                                               *prometheus.CounterVec
	denials                                                                 *prometheus.CounterVec
	durations                                                               *prometheus.HistogramVec
	apis                                                                    map[wire.Key]apiMetrics

	// The batches with remembered sequences that are not known to be retries.
	reused     *prometheus.CounterVec
	unverified prometheus.Counter
	// changed counts the retries that differ from their originals.
	changed prometheus.Counter

	// The records of duplicate batches, by reason, and those with a known idempotency key.
	retriedRecords  [len(reasonLabels)]atomic.Int64
	knownKeyRecords atomic.Int64
	// droppedConflicts is a part of knownKeyRecords.
	droppedConflicts atomic.Int64
}

// apiMetrics holds the metrics of one API.
type apiMetrics struct {
	duration prometheus.Observer
	codes    *codeFields // error code fields of its kmsg response; may be nil
}

func counter(name, help string) prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// NewMetrics returns the metrics of a server that serves the given APIs.
func NewMetrics(keys []wire.Key) *Metrics {
	m := &Metrics{
		batches: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_batches_total",
			Help: "Produced batches, by outcome and cause."}, []string{"verdict", "cause"}),
		storedRecords:  counter("oncemq_stored_records_total", "Records stored, excluding duplicates."),
		storedBytes:    counter("oncemq_stored_bytes_total", "Bytes of stored batches, excluding duplicates."),
		fetchedRecords: counter("oncemq_fetched_records_total", "Records sent to consumers."),
		fetchedBytes:   counter("oncemq_fetched_bytes_total", "Bytes of batches sent to consumers."),
		SendfileBytes:  counter("oncemq_fetched_sendfile_bytes_total", "Bytes of batches sent to consumers with sendfile."),
		ProducerIDs:    counter("oncemq_producer_ids_total", "Producer IDs allocated."),
		ConnsAccepted:  counter("oncemq_connections_accepted_total", "Kafka client connections accepted."),
		ConnsRejected:  counter("oncemq_connections_refused_total", "Connections rejected by max.connections, max.connections.per.ip or connection_creation_rate."),
		Preempted:      counter("oncemq_requests_preempted_total", "Stalled requests that were ended early because others waited for their memory."),
		HandshakeFailures: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_tls_handshake_failures_total",
			Help: "Failed TLS handshakes, including those sent to a plaintext listener. Appears with the first failure."}, []string{"listener"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_request_errors_total",
			Help: "Error codes in responses, counted per occurrence, by API and Kafka error name."}, []string{"api", "error"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "oncemq_request_duration_seconds",
			Help:    "Time from reading a request to responding, by API. For Fetch it includes the long poll.",
			Buckets: []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}, []string{"api"}),
		denials: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_acl_denials_total",
			Help: "Operations that the ACLs do not allow, by API and ACL mode. In audit mode they are performed. The use of another principal's producer ID is always counted under enforce."}, []string{"api", "mode"}),
		reused: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_reused_sequences_total",
			Help: "Batches with the sequence numbers of a stored batch but other records, by outcome. acknowledged: the records are lost. rejected: the producer got error 45. keys: their idempotency keys decided."}, []string{"outcome"}),
		unverified: counter("oncemq_unverified_retries_total", "Batches acknowledged as retries although their original could not be compared in full."),
		changed:    counter("oncemq_changed_retries_total", "Retries whose client had changed their headers or, in records with an idempotency key, their record keys or values. They are acknowledged, and the original stays."),
		apis:       make(map[wire.Key]apiMetrics),
	}
	m.initBatches()
	for _, outcome := range []string{reuseAcknowledged, reuseRejected, reuseKeys} {
		m.reused.WithLabelValues(outcome)
	}
	for _, mode := range []acl.Mode{acl.Audit, acl.Enforce} { // so that an alert finds the metric
		m.denials.WithLabelValues(wire.KeyProduce.String(), string(mode))
	}
	for _, key := range keys {
		row := apiMetrics{duration: m.durations.WithLabelValues(key.String())}
		if response := kmsg.ResponseForKey(int16(key)); response != nil {
			row.codes = codeFieldsOf(reflect.TypeOf(response).Elem())
		}
		m.apis[key] = row
	}
	return m
}

// Collectors returns all metrics, for the server to collect.
func (m *Metrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.batches, m.storedRecords, m.storedBytes, m.fetchedRecords, m.fetchedBytes, m.SendfileBytes, m.ProducerIDs, m.ConnsAccepted, m.ConnsRejected,
		m.Preempted, m.HandshakeFailures, m.errors, m.denials, m.durations, m.reused, m.unverified, m.changed}
}

// ObserveRequest records the duration of a completed request.
func (m *Metrics) ObserveRequest(key wire.Key, took time.Duration) {
	if a, ok := m.apis[key]; ok { // ignore keys that are not in the dispatch table
		a.duration.Observe(took.Seconds())
	}
}

// CountError counts a code in a response, unless it is errcode.None.
func (m *Metrics) CountError(key wire.Key, code int16) {
	if code == int16(errcode.None) {
		return
	}
	if err := kerr.TypedErrorForCode(code); err != nil {
		m.errors.WithLabelValues(key.String(), err.Message).Inc()
	}
}

// CountFetched counts batches sent to a consumer.
func (m *Metrics) CountFetched(bytes, records int) {
	m.fetchedBytes.Add(float64(bytes))
	m.fetchedRecords.Add(float64(records))
}

// codeFields locates the error codes in a kmsg struct: its ErrorCode field, and those of the
// structs in its slices.
type codeFields struct {
	own   int // index of ErrorCode, or -1
	lists []codeFieldsList
}

type codeFieldsList struct {
	field  int
	within *codeFields
}

// codeFieldsOf returns the error code fields of t, or nil if it has none.
func codeFieldsOf(t reflect.Type) *codeFields {
	found := &codeFields{own: -1}
	for i := range t.NumField() {
		f := t.Field(i)
		if f.Name == "ErrorCode" {
			found.own = i
		} else if f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct {
			if within := codeFieldsOf(f.Type.Elem()); within != nil {
				found.lists = append(found.lists, codeFieldsList{i, within})
			}
		}
	}
	if found.own < 0 && found.lists == nil {
		return nil
	}
	return found
}

// each calls f for every nonzero error code in v.
func (c *codeFields) each(v reflect.Value, f func(code int16)) {
	if c.own >= 0 {
		if code := int16(v.Field(c.own).Int()); code != int16(errcode.None) {
			f(code)
		}
	}
	for _, l := range c.lists {
		list := v.Field(l.field)
		for i := range list.Len() {
			l.within.each(list.Index(i), f)
		}
	}
}

// countResponseErrors counts the error codes in a response.
func (m *Metrics) countResponseErrors(key wire.Key, response kmsg.Response) {
	if a := m.apis[key]; a.codes != nil {
		a.codes.each(reflect.ValueOf(response).Elem(), func(code int16) { m.CountError(key, code) })
	}
}

// Counters returns the server's part of a node's counters: all but the times and the repairs.
func (m *Metrics) Counters() adminapi.Counters {
	c := adminapi.Counters{
		StoredRecords: valueOf(m.storedRecords), StoredBytes: valueOf(m.storedBytes),
		FetchedRecords: valueOf(m.fetchedRecords), FetchedBytes: valueOf(m.fetchedBytes),
	}
	add := func(l batchLabels, records int64) {
		batches := valueOf(m.batches.WithLabelValues(l.verdict, l.cause))
		c.Duplicates = append(c.Duplicates, adminapi.Duplicates{Cause: l.cause, Batches: batches, Records: records})
	}
	for _, reason := range []dedupe.Reason{dedupe.InWindow, dedupe.BeforeLeaderChange} {
		add(reasonLabels[reason], m.retriedRecords[reason].Load())
	}

	// The conflicts are counted last and read first, so they never exceed the known keys.
	c.Conflicts = &adminapi.ConflictCounts{
		DroppedRecords:  m.droppedConflicts.Load(),
		RejectedBatches: valueOf(m.batches.WithLabelValues(keyConflict.verdict, keyConflict.cause)),
	}
	add(knownKeys, m.knownKeyRecords.Load())

	latency := read(m.durations.WithLabelValues(wire.KeyProduce.String()).(prometheus.Metric)).GetHistogram()
	c.ProduceLatency.Count = int64(latency.GetSampleCount())
	for _, b := range latency.GetBucket() {
		c.ProduceLatency.Buckets = append(c.ProduceLatency.Buckets, adminapi.Bucket{Millis: b.GetUpperBound() * 1000, Count: int64(b.GetCumulativeCount())})
	}
	return c
}

func valueOf(c prometheus.Counter) int64 { return int64(read(c).GetCounter().GetValue()) }

func read(m prometheus.Metric) *dto.Metric {
	var value dto.Metric
	_ = m.Write(&value) // counters and histograms never fail
	return &value
}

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
	dedupe.SequenceGap:                 {"out_of_order", "gap"},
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
	{keydedup.ErrKeyRecords, batchLabels{"refused", "invalid_record"}},
	{keyrules.ErrKeyTooLong, batchLabels{"refused", "invalid_record"}},
	{partition.ErrKeyedTopic, batchLabels{"refused", "invalid_record"}},
	{partition.ErrSequenceReused, batchLabels{"out_of_order", "reused"}},
	{partition.ErrEndedTransaction, batchLabels{"refused", "transactional"}},
	{txn.ErrDisabled, batchLabels{"refused", "transactional"}},
	{txn.ErrFenced, batchLabels{"refused", "transactional"}},
	{txn.ErrProducerID, batchLabels{"refused", "transactional"}},
	{txn.ErrInvalidState, batchLabels{"refused", "transactional"}},
	{txn.ErrTooManyParticipants, batchLabels{"refused", "transactional"}},
	{partition.ErrNotJoined, batchLabels{"postponed", "transaction_unconfirmed"}},
	{keydedup.ErrKeyMissing, batchLabels{"refused", "missing_key"}},
	{keydedup.ErrKeyConflict, keyConflict},
	{keydedup.ErrTooManyKeys, batchLabels{"postponed", "too_many_keys"}},
	{keydedup.ErrKeysBehind, batchLabels{"postponed", "keys_behind"}},
	{keydedup.ErrKeysUnchecked, batchLabels{"postponed", "keys_unavailable"}},
	{keydedup.ErrConflictsUnwritten, batchLabels{"postponed", "dead_letters"}},
	{keydedup.ErrProbeLimit, batchLabels{"postponed", "probe_limit"}},
	{partition.ErrOutOfRange, batchLabels{"postponed", "mirror_offset"}},
	{raftgroup.ErrLeadershipLost, batchLabels{"uncertain", "leadership_lost"}},
	{partition.ErrOriginalUnreadable, batchLabels{"uncertain", "original_unreadable"}},
	{raftgroup.ErrStopped, batchLabels{"uncertain", "stopped"}},
	{partition.ErrCanceled, batchLabels{"uncertain", "timed_out"}},
	{ErrAllowanceUsedUp, batchLabels{"postponed", "share_full"}},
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
	errcode.PolicyViolation:           {"refused", "mirror"},
	errcode.NotLeaderOrFollower:       {"postponed", "not_leader"},
}

// The labels of all other partition errors and codes, so that every batch is counted.
var (
	otherError     = batchLabels{"uncertain", "other"}
	otherRejection = batchLabels{"refused", "invalid_request"}
)

// knownKeys labels a batch whose records all have known idempotency keys.
var knownKeys = batchLabels{"duplicate", "known_keys"}

// keyConflict labels a batch that dedup.conflict=reject has rejected.
var keyConflict = batchLabels{"refused", "key_conflict"}

// provoked labels a sequence or epoch error of `oncemq verify`, which must not trigger an alert.
var provoked = batchLabels{"refused", "verify"}

// CountProvokedBatch counts a sequence or epoch error of `oncemq verify`.
func (m *Metrics) CountProvokedBatch() {
	m.batches.WithLabelValues(provoked.verdict, provoked.cause).Inc()
}

// initBatches creates every series of oncemq_batches_total, so that its first increase shows.
func (m *Metrics) initBatches() {
	for reason, l := range reasonLabels {
		m.byReason[reason] = m.batches.WithLabelValues(l.verdict, l.cause)
	}
	all := slices.AppendSeq([]batchLabels{otherError, otherRejection, knownKeys, provoked}, maps.Values(rejectionLabels))
	for _, e := range errorLabels {
		all = append(all, e.batchLabels)
	}
	for _, l := range all {
		m.batches.WithLabelValues(l.verdict, l.cause)
	}
}

// CountBatch counts a partition's result for a produced batch.
func (m *Metrics) CountBatch(h *batch.Header, ack *partition.Ack) {
	if ack.Reuse != partition.NotReused || ack.Err != nil {
		m.countReuse(ack)
	}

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
	case errors.Is(ack.Err, keydedup.ErrKeysMixed): // its parts count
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

// The outcomes of oncemq_reused_sequences_total.
const (
	reuseAcknowledged = "acknowledged"
	reuseRejected     = "rejected"
	reuseKeys         = "keys"
)

// countReuse counts a batch with remembered sequences, unless it is known to be an unchanged retry.
func (m *Metrics) countReuse(ack *partition.Ack) {
	switch {
	case errors.Is(ack.Err, partition.ErrSequenceReused):
		m.reused.WithLabelValues(reuseRejected).Inc()
	case ack.Reuse == partition.ReuseAcknowledged:
		m.reused.WithLabelValues(reuseAcknowledged).Inc()
	case ack.Reuse == partition.ReuseDecidedByKeys:
		m.reused.WithLabelValues(reuseKeys).Inc()
	case ack.Reuse == partition.ReuseUnknown:
		m.unverified.Inc()
	case ack.Reuse == partition.RetryChanged:
		m.changed.Inc()
	}
}

// countDeduplicated counts a batch that was stored without some or all of its records. Its bytes
// count in proportion.
func (m *Metrics) countDeduplicated(h batch.Header, ack *partition.Ack) {
	m.knownKeyRecords.Add(int64(ack.Duplicates))
	m.droppedConflicts.Add(int64(ack.Conflicts))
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

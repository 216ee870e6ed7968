package request

import (
	"errors"
	"reflect"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// judgement is what became of a batch that reached its partition, and why.
type batchLabels struct{ verdict, cause string }

// decided are the judgements that the decision makes.
var reasonLabels = [...]batchLabels{
	dedupe.NoProducer:                  {"stored", "no_producer"},
	dedupe.UnknownProducer:             {"stored", "first_contact"},
	dedupe.UnknownProducerMaybeExpired: {"stored", "first_contact_forgotten"},
	dedupe.NextInSequence:              {"stored", "next_in_sequence"},
	dedupe.NewEpoch:                    {"stored", "new_epoch"},
	dedupe.InWindow:                    {"duplicate", "in_window"},
	dedupe.OldEpoch:                    {"fenced", "old_epoch"},
	dedupe.Gap:                         {"out_of_order", "gap"},
	dedupe.Stale:                       {"out_of_order", "stale"},
	dedupe.EpochNotFromZero:            {"out_of_order", "epoch_not_from_zero"},
	dedupe.UnknownProducerNotFromZero:  {"out_of_order", "first_contact_not_zero"},
}

// undecided are the judgements of batches that failed with an error of package replica. What is postponed was not stored, and
// clients send it again; of the uncertain nobody can say here whether it is stored.
var errorLabels = []struct {
	err error
	batchLabels
}{
	{partition.ErrTooLarge, batchLabels{"refused", "too_large"}},
	{raftgroup.ErrLeadershipLost, batchLabels{"uncertain", "leadership_lost"}},
	{raftgroup.ErrStopped, batchLabels{"uncertain", "stopped"}},
	{partition.ErrDiskFull, batchLabels{"postponed", "disk_full"}},
	{partition.ErrTooManyProducers, batchLabels{"postponed", "too_many_producers"}},
	{partition.ErrNotEnoughReplicas, batchLabels{"postponed", "not_enough_replicas"}},
	{raftgroup.ErrOffline, batchLabels{"postponed", "offline"}},
	{raftgroup.ErrNotLeader, batchLabels{"postponed", "not_leader"}},
}

// metrics are the server's figures that are counted as they come up. The others are read when they are asked for.
type Metrics struct {
	batches                                                                 *prometheus.CounterVec
	byReason                                                                [len(reasonLabels)]prometheus.Counter
	storedRecords, storedBytes, fetchedRecords, fetchedBytes, SendfileBytes prometheus.Counter
	ProducerIDs, ConnsAccepted, ConnsRejected                               prometheus.Counter
	errors                                                                  *prometheus.CounterVec
	durations                                                               *prometheus.HistogramVec
	apis                                                                    map[wire.Key]apiMetrics
}

// apiMetrics are those of one API.
type apiMetrics struct {
	duration prometheus.Observer
	codes    *codeFields // in its responses, if they are kmsg's
}

func counter(name, help string) prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// NewMetrics returns the metrics of a server that serves the given APIs.
func NewMetrics(keys []wire.Key) *Metrics {
	m := &Metrics{
		batches: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_batches_total",
			Help: "Batches that their partitions have answered, by what became of them and why."}, []string{"verdict", "cause"}),
		storedRecords:  counter("oncemq_stored_records_total", "Records stored, duplicates not counted."),
		storedBytes:    counter("oncemq_stored_bytes_total", "Bytes of the batches stored, as they came, duplicates not counted."),
		fetchedRecords: counter("oncemq_fetched_records_total", "Records sent to consumers."),
		fetchedBytes:   counter("oncemq_fetched_bytes_total", "Bytes of the batches sent to consumers."),
		SendfileBytes:  counter("oncemq_fetched_sendfile_bytes_total", "Bytes of the batches sent to consumers straight from the files."),
		ProducerIDs:    counter("oncemq_producer_ids_total", "Producer ids given out."),
		ConnsAccepted:  counter("oncemq_connections_accepted_total", "Connections of Kafka clients accepted."),
		ConnsRejected:  counter("oncemq_connections_refused_total", "Connections closed at once, since max.connections were open."),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_request_errors_total",
			Help: "Error codes answered, each place of an answer counted, by request and Kafka's name of the error."}, []string{"api", "error"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "oncemq_request_duration_seconds",
			Help:    "Time from when a request was read until it was answered, by request; of Fetch with the wait for new records.",
			Buckets: []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}, []string{"api"}),
		apis: make(map[wire.Key]apiMetrics),
	}
	for reason, j := range reasonLabels {
		m.byReason[reason] = m.batches.WithLabelValues(j.verdict, j.cause)
	}
	for _, u := range errorLabels {
		m.batches.WithLabelValues(u.verdict, u.cause)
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

func (m *Metrics) Collectors() []prometheus.Collector {
	return []prometheus.Collector{m.batches, m.storedRecords, m.storedBytes, m.fetchedRecords, m.fetchedBytes, m.SendfileBytes, m.ProducerIDs, m.ConnsAccepted, m.ConnsRejected, m.errors, m.durations}
}

// judged counts the answer of a partition.
func (m *Metrics) CountBatch(h *batch.Header, ack *partition.Ack) {
	switch {
	case ack.Err == nil:
		m.byReason[ack.Decision.Reason].Inc()
		if ack.Decision.Outcome != dedupe.Duplicate {
			m.storedRecords.Add(float64(h.Count))
			m.storedBytes.Add(float64(h.Size))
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
	}
}

// answered counts a request that is answered.
func (m *Metrics) ObserveRequest(key wire.Key, took time.Duration) {
	if a, ok := m.apis[key]; ok { // not that of a version of ApiVersions that nobody knows
		a.duration.Observe(took.Seconds())
	}
}

// failed counts an error code in an answer, if it is one.
func (m *Metrics) CountError(key wire.Key, code int16) {
	if code == int16(errcode.None) {
		return
	}
	if err := kerr.TypedErrorForCode(code); err != nil {
		m.errors.WithLabelValues(key.String(), err.Message).Inc()
	}
}

// fetched counts whole batches that are sent to a consumer.
func (m *Metrics) CountFetched(bytes, records int) {
	m.fetchedBytes.Add(float64(bytes))
	m.fetchedRecords.Add(float64(records))
}

// codes are the places of a struct of kmsg where error codes stand: in the field ErrorCode, and in the structs of its lists.
type codeFields struct {
	own   int // the field; -1: none
	lists []codeFieldsList
}

type codeFieldsList struct {
	field  int
	within *codeFields
}

// codesOf finds them; nil when there are none.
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

// each calls f for each code of v that is an error.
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

// respondedWith counts the error codes of a response.
func (m *Metrics) countResponseErrors(key wire.Key, response kmsg.Response) {
	if a := m.apis[key]; a.codes != nil {
		a.codes.each(reflect.ValueOf(response).Elem(), func(code int16) { m.CountError(key, code) })
	}
}

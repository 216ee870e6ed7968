package request

import (
	"reflect"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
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

	// The records of duplicate batches, by reason, and those with a known idempotency key.
	retriedRecords  [len(reasonLabels)]atomic.Int64
	knownKeyRecords atomic.Int64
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
		ConnsRejected:  counter("oncemq_connections_refused_total", "Connections rejected because max.connections was reached."),
		Preempted:      counter("oncemq_requests_preempted_total", "Stalled requests that were ended early because others waited for their memory."),
		HandshakeFailures: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_tls_handshake_failures_total",
			Help: "Failed TLS handshakes, including those sent to a plaintext listener."}, []string{"listener"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_request_errors_total",
			Help: "Error codes in responses, counted per occurrence, by API and Kafka error name."}, []string{"api", "error"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "oncemq_request_duration_seconds",
			Help:    "Time from reading a request to responding, by API. For Fetch it includes the long poll.",
			Buckets: []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}, []string{"api"}),
		denials: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_acl_denials_total",
			Help: "Operations that the ACLs do not allow, by API and ACL mode. In audit mode they are performed. A denied producer ID counts as enforce."}, []string{"api", "mode"}),
		apis: make(map[wire.Key]apiMetrics),
	}
	m.initBatches()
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
		m.Preempted, m.HandshakeFailures, m.errors, m.denials, m.durations}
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

package broker

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/security/audit"
)

// openAuditLog returns the function that records events until the broker has stopped. It is nil
// without Config.AuditLog.
func (b *Broker) openAuditLog() (func(audit.Event), error) {
	if b.cfg.AuditLog == "" {
		return nil, nil
	}
	log, err := audit.Open(b.cfg.AuditLog, b.cfg.Logger, time.Now)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	b.cleanups = append(b.cleanups, log.Close)
	b.metrics.Add(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_audit_events_total", Help: "Events for the audit log, including dropped ones.",
		}, func() float64 { recorded, _ := log.Counts(); return float64(recorded) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_audit_events_dropped_total", Help: "Audit events that were dropped because the file was too slow or not writable.",
		}, func() float64 { _, dropped := log.Counts(); return float64(dropped) }))
	return log.Record, nil
}

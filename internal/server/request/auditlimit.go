package request

import (
	"net/netip"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
)

const (
	// AuditFailuresMax limits the audit events of each kind for one client's failures, per
	// loglimit.Interval. Failing needs no rights, so any client could otherwise fill the disk.
	AuditFailuresMax = 200
	// auditSourcesMax limits the clients that are counted separately. Further ones share a limit.
	auditSourcesMax = 10_000
)

// auditSource is who causes events of a kind: a principal, or the network of a login, whose user
// name is the client's choice.
type auditSource struct {
	kind      audit.Kind
	principal security.Principal
	network   netip.Prefix
}

// auditLimit applies AuditFailuresMax. The zero value is ready, and safe for concurrent use.
type auditLimit struct {
	mu     sync.Mutex
	since  time.Time // when counts was emptied
	counts map[auditSource]int
}

// admit reports whether to record an event. It marks the last one that it admits in an interval.
func (l *auditLimit) admit(now time.Time, event *audit.Event) bool {
	if event.Result == audit.OK {
		return true
	}
	source := auditSource{kind: event.Kind, principal: event.Principal}
	if event.Kind == audit.Login {
		source.principal, source.network = "", security.Network(event.Address)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil || now.Sub(l.since).Abs() >= loglimit.Interval {
		l.since, l.counts = now, make(map[auditSource]int)
	}
	if l.counts[source] == 0 && len(l.counts) >= auditSourcesMax {
		source = auditSource{kind: event.Kind}
	}
	l.counts[source]++
	if l.counts[source] == AuditFailuresMax {
		event.Detail = "further failures of this client are omitted for up to 10 s"
	}
	return l.counts[source] <= AuditFailuresMax
}

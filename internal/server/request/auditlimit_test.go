package request

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
)

type emptyNode struct{ Node }

func (emptyNode) Topics() *metadata.View { return new(metadata.View) }

func TestAuditLogLimitsEachClientsFailures(t *testing.T) {
	for _, kind := range []audit.Kind{audit.Login, audit.Denial, audit.Change} {
		now := time.Unix(1_700_000_000, 0)
		var events []audit.Event
		e := &Env{Node: emptyNode{}, Now: func() time.Time { return now }, Config: Config{Audit: func(e audit.Event) { events = append(events, e) }}}
		want := func(client byte, result string, n int) {
			t.Helper()
			events = nil
			s := &Session{Listener: &Listener{}, Principal: security.User(fmt.Sprint(client))}
			for i := range 2 * AuditFailuresMax {
				s.Address = netip.MustParseAddr(fmt.Sprintf("2001:db8:%d::%d", client, i))
				event := audit.Event{Kind: kind, Resource: fmt.Sprint("Topic:", i), Result: result}
				if kind == audit.Login {
					event.Principal = security.User(fmt.Sprint("guess", i))
				}
				e.Audit(s, event)
			}
			if len(events) != n || n == AuditFailuresMax && !strings.Contains(events[n-1].Detail, "omitted") {
				t.Errorf("%s, client %d, %s: %d events, want %d and a note of any omission", kind, client, result, len(events), n)
			}
		}
		want(1, "failed", AuditFailuresMax)
		want(1, "failed", 0)
		want(1, audit.OK, 2*AuditFailuresMax)
		want(2, "failed", AuditFailuresMax)
		now = now.Add(loglimit.Interval)
		want(1, "failed", AuditFailuresMax)
	}
}

package request

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// failuresPerRequestMax limits the audit events of a request's failed changes. A row can fail before
// it is authorized, so any client could fill the audit log with them.
const failuresPerRequestMax = 100

// changeAudit derives the audit events of a request with Rule.Changes from its response, so that an
// API gets them without code of its own.
type changeAudit struct {
	// wanted is set from when the handler starts until it records an event itself.
	wanted    bool
	responded bool
	failures  int
	subject   acl.Resource // the group of Rule.Group
}

// beginAudit is called with the decoded request, before its handler runs.
func (c *Call) beginAudit(req kmsg.Request) {
	if c.Rule.Changes && c.Env.Config.Audit != nil {
		dryRun := reflect.ValueOf(req).Elem().FieldByName("ValidateOnly")
		c.change.wanted = !dryRun.IsValid() || !dryRun.Bool()
	}
}

// AuditChange records the result of one change. The response of the call then adds no events.
// resource is TYPE:NAME, and detail may be empty. A denial is skipped, since it has its own event.
func (c *Call) AuditChange(resource, detail string, code errcode.Code) {
	c.change.wanted = false
	c.recordChange(resource, detail, code)
}

func (c *Call) recordChange(resource, detail string, code errcode.Code) {
	result := code.Name()
	switch code {
	case errcode.TopicAuthorizationFailed, errcode.GroupAuthorizationFailed, errcode.ClusterAuthorizationFailed:
		return
	case errcode.None:
		result = audit.OK
	default:
		c.change.failures++
		if c.change.failures > failuresPerRequestMax+1 {
			return
		} else if c.change.failures > failuresPerRequestMax {
			detail = "further failures of this request are omitted"
		}
	}
	c.Env.Audit(c.Session, audit.Event{Kind: audit.Change, Action: c.Prefix.Key.String(), Resource: resource, Detail: detail, Result: result})
}

// auditResponse records one event for each row of a response, with the row's first error. A request
// that was authorized as a whole gets one event if it has no rows or is for one group.
func (c *Call) auditResponse(response kmsg.Response) {
	if !c.change.wanted {
		return
	}
	c.change.responded = true
	codes, v := c.Env.Metrics.apis[c.Prefix.Key].codes, reflect.ValueOf(response).Elem()
	rows := 0
	for i := 0; c.Rule.Group == 0 && i < len(codes.lists); i++ {
		l := codes.lists[i]
		for _, row := range v.Field(l.field).Seq2() {
			if l.within.hasResult(row) {
				c.recordChange(resourceOf(row), "", l.within.first(row))
				rows++
			}
		}
	}
	if rows == 0 && c.Rule.Cluster|c.Rule.Group != 0 {
		c.recordChange(cmp.Or(c.change.subject, acl.Cluster).String(), "", codes.first(v))
	}
}

// endAudit records a change whose handler has run but could not respond.
func (c *Call) endAudit() {
	if c.change.wanted && !c.change.responded {
		c.Env.Audit(c.Session, audit.Event{Kind: audit.Change, Action: c.Prefix.Key.String(), Result: "unknown: no response was sent"})
	}
}

// hasResult reports whether a row has an error code field. A topic without partitions has none.
func (c *codeFields) hasResult(row reflect.Value) bool {
	has := c.own >= 0
	for _, l := range c.lists {
		has = has || row.Field(l.field).Len() > 0
	}
	return has
}

// first returns the first error code in v, if any.
func (c *codeFields) first(v reflect.Value) (first errcode.Code) {
	c.each(v, func(code int16) { first = cmp.Or(first, errcode.Code(code)) })
	return first
}

// resourceOf returns TYPE:NAME for a row of a response, or the cluster if the row names nothing.
func resourceOf(row reflect.Value) string {
	for _, kind := range []string{"Topic", "Group", "User", "Feature"} {
		if name := reflect.Indirect(row.FieldByName(kind)); name.Kind() == reflect.String {
			return kind + ":" + name.String()
		}
	}
	return acl.Cluster.String()
}

const (
	// DenialInterval is the least time between the confirmations that denials cause on a node. It
	// keeps clients that retry without a pause from loading the metadata leader.
	DenialInterval = 5 * time.Millisecond
	// denialsPerRequestMax limits the audit events of one request. The next one adds further ones.
	denialsPerRequestMax = 100
	// denialsKept limits the denials that are remembered, so as not to record them again within
	// loglimit.Interval.
	denialsKept = 10_000
	// denialLogLines is the limit per loglimit.Interval. A new client often lacks several ACLs.
	denialLogLines = 10
)

// denials is what the requests of a server share about denials.
type denials struct {
	log loglimit.Limiter

	mu     sync.Mutex
	slot   time.Time // of the latest confirmation, which may still be to come
	since  time.Time // when recent was emptied
	recent map[denial]struct{}
}

// denial identifies the repetitions of an audit event.
type denial struct {
	who      acl.Client
	action   string
	op       acl.Operation
	resource acl.Resource
	mode     acl.Mode
}

// pace waits for the next slot in which denials may confirm the metadata. All that wait share it.
func (d *denials) pace(ctx context.Context, now time.Time) {
	d.mu.Lock()
	if since := now.Sub(d.slot); since.Abs() > DenialInterval {
		d.slot = now
	} else if since >= 0 {
		d.slot = d.slot.Add(DenialInterval)
	}
	wait := d.slot.Sub(now)
	d.mu.Unlock()
	if wait > 0 {
		delay.Sleep(ctx, wait)
	}
}

// isNew reports whether a denial is not a repetition, and remembers it.
func (d *denials) isNew(now time.Time, key denial) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.since).Abs() >= loglimit.Interval || len(d.recent) >= denialsKept {
		d.since, d.recent = now, make(map[denial]struct{})
	}
	_, repeated := d.recent[key]
	d.recent[key] = struct{}{}
	return !repeated
}

// recordDenial counts and remembers a denial, or what would be one outside audit mode. Unless it is a
// repetition, it also goes to the audit log and, rate-limited, to the log.
func (g *Guard) recordDenial(n *need) {
	e, mode := g.env, g.mode()
	e.Metrics.denials.WithLabelValues(g.access.Action, string(mode)).Inc()
	g.rememberDenial(n)
	if g.recorded >= denialsPerRequestMax {
		return
	}
	// The copy keeps the name from escaping, which would cost every produce request an allocation.
	name := loglimit.Text(strings.Clone(n.resource.Name[:min(len(n.resource.Name), loglimit.MaxTextBytes+1)]))
	key, now := denial{g.Client(), g.access.Action, n.op, acl.Resource{Type: n.resource.Type, Name: name}, mode}, e.Now()
	if !e.denials.isNew(now, key) {
		return
	}
	g.recorded++
	event := audit.Event{Kind: audit.Denial, Action: key.action, Operation: n.op.String(), Resource: key.resource.String(), Result: "denied"}
	if n.op == SuperUsersOnly {
		event.Operation = "SUPER_USER"
	}
	message := "operation denied by ACLs"
	if mode == acl.Audit {
		message, event.Result = "operation would be denied if ACLs were enforced", "allowed in audit mode"
	}
	e.Audit(g.access.Session, event)
	if suppressed, ok := e.denials.log.Allow(now); ok {
		e.Log.Warn(message, "principal", loglimit.Text(string(key.who.Principal)), "address", key.who.Address, "api", key.action,
			"operation", event.Operation, "resource", event.Resource, "suppressed", suppressed)
	}
}

// RecordProducerIDDenial is recordDenial for a producer ID that a session must not use, in any mode.
func (e *Env) RecordProducerIDDenial(s *Session, id batch.ProducerID, reason, advice string) {
	action, resource := wire.KeyProduce.String(), fmt.Sprintf("ProducerId:%d", id)
	e.Metrics.denials.WithLabelValues(action, string(acl.Enforce)).Inc()
	a := newAttempt(s, action, adminapi.ReasonProducerID)
	a.need.resource.Name = fmt.Sprint(int64(id))
	e.recent.denials.Add(e.Now(), string(s.Principal), a, fmt.Sprintf("producer ID %d %s: %s", id, reason, advice))
	key, now := denial{who: acl.Client{Principal: s.Principal, Address: s.Address}, action: action, resource: acl.Resource{Name: resource}}, e.Now()
	if !e.denials.isNew(now, key) {
		return
	}
	e.Audit(s, audit.Event{Kind: audit.Denial, Action: action, Resource: resource, Result: "producer ID " + reason})
	if suppressed, ok := e.denials.log.Allow(now); ok {
		e.Log.Warn("producer ID denied", "principal", loglimit.Text(string(s.Principal)), "address", s.Address,
			"producer_id", int64(id), "reason", reason, "advice", advice, "suppressed", suppressed)
	}
}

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

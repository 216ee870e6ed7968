package request

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
)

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
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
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

// recordDenial counts a denial, or what would be one outside audit mode. Unless it is a repetition,
// it also goes to the audit log and, rate-limited, to the log.
func (g *Guard) recordDenial(n *need) {
	e, mode := g.env, g.mode()
	e.Metrics.denials.WithLabelValues(g.access.Action, string(mode)).Inc()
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
func (e *Env) RecordProducerIDDenial(s *Session, id batch.ProducerID, reason string) {
	action, resource := wire.KeyProduce.String(), fmt.Sprintf("ProducerId:%d", id)
	e.Metrics.denials.WithLabelValues(action, string(acl.Enforce)).Inc()
	key, now := denial{who: acl.Client{Principal: s.Principal, Address: s.Address}, action: action, resource: acl.Resource{Name: resource}}, e.Now()
	if !e.denials.isNew(now, key) {
		return
	}
	e.Audit(s, audit.Event{Kind: audit.Denial, Action: action, Resource: resource, Result: "producer ID " + reason})
	if suppressed, ok := e.denials.log.Allow(now); ok {
		e.Log.Warn("producer ID denied", "principal", loglimit.Text(string(s.Principal)), "address", s.Address,
			"producer_id", int64(id), "reason", reason, "suppressed", suppressed)
	}
}

// Package access compares the ACLs and quotas of a mirror's source and destination, and resolves the
// differences for `oncemq mirror run --acls`.
//
// Nothing in a cluster says where an ACL or a quota came from, so these rules apply:
//
//  1. What the source has is created on the destination, if OnceMQ accepts it.
//  2. An ACL or quota is deleted only if this process has seen it on the source, and the same
//     cluster no longer has it. An empty list of ACLs deletes nothing, because a broker also returns
//     one if its authorizer is off.
//  3. All else that only the destination has is kept and logged. It is a difference if the source may
//     have revoked it, which package origin decides. The destination's own is one only if it changes what
//     an application may do; effects.go decides that.
//  4. The copier never changes its own ACLs and quotas, and makes no change for all users that
//     could lock it out. A super user needs no such care. A default quota only slows it down, so that
//     is copied and logged.
//  5. A denial of Write for all users is logged and not copied, because a cut-over has one.
//
// A stale list from a lagging broker is corrected by the next comparison.
package access

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/origin"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const (
	// changesMax limits the ACLs or quota entities of one request.
	changesMax = 250
	// loggedMax limits the log lines of one comparison with the same message.
	loggedMax = 100
	// listedMax limits the differences of one comparison that each name an ACL or a quota.
	listedMax = 100
)

// Comparer compares ACLs and quotas. It is not safe for concurrent use, but the Resolve functions of
// one comparison are.
type Comparer struct {
	source, destination *adminclient.Client
	log                 *slog.Logger

	cluster    string                // the source's ID
	seenACLs   map[adminapi.ACL]bool // those that the source has had
	seenQuotas map[quotaKey]bool
	origins    origin.Tracker

	principal string
	reported  map[note]bool // by the last comparison
	unequal   int64
}

// Subject says what is copied.
type Subject struct {
	// Topics and Groups are sorted.
	Topics, Groups []string
	History        origin.History
	// Copier is the copier's principal on the destination, or "" if the caller is the copier.
	Copier string
}

// note is a log line about something that the copier leaves as it is.
type note struct{ message, item string }

// The messages of notes.
const (
	noteExtra     = "the source does not have this ACL or quota; delete it here if it was revoked"
	noteRejected  = "OnceMQ cannot take this ACL or quota of the source"
	noteCutOver   = "not copying a denial of all writes; if it is permanent, create it here after the promotion"
	noteOwn       = "not copying an ACL or quota of the copier itself"
	noteThrottled = "a default quota of the source limits the copier; give its user a quota of its own here"
	noteSource    = "copying no ACLs"
	noteMode      = "the destination does not enforce ACLs; see `oncemq acl mode`"
)

// NewComparer returns a comparer. Both clients need adminclient.Options.
func NewComparer(source, destination *adminclient.Client, log *slog.Logger) *Comparer {
	return &Comparer{source: source, destination: destination, log: log}
}

// Unequal returns how many ACLs and quotas the copier leaves different, apart from its own, even if no
// application would notice. The log names them.
func (c *Comparer) Unequal() int64 { return c.unequal }

// Principal returns the caller's principal on the destination, or "" before the first comparison.
func (c *Comparer) Principal() string { return c.principal }

// NextOwn is origin.Tracker.Next for the ACLs and quotas.
func (c *Comparer) NextOwn(stored *origin.List) *origin.List { return c.origins.Next(stored) }

// Compare only reads. With an error, it returns the differences that it has found so far.
func (c *Comparer) Compare(ctx context.Context, s Subject) ([]difference.Difference, error) {
	source, err := readSource(ctx, c.source)
	if err != nil {
		return nil, fmt.Errorf("read the rights on the source: %w", err)
	}
	destination, err := readDestination(ctx, c.destination, s.Copier)
	if err != nil {
		return nil, fmt.Errorf("read the rights on the destination: %w", err)
	}
	c.principal = destination.mode.Principal

	// An earlier cluster at the source's address says nothing about this one.
	if c.seenACLs == nil || source.cluster != c.cluster {
		c.cluster = source.cluster
		c.seenACLs = make(map[adminapi.ACL]bool)
		c.seenQuotas = make(map[quotaKey]bool)
	}

	e := newEffects(s, source, destination)
	acls := c.planACLs(e)
	quotas, err := c.planQuotas(ctx, destination.copier)
	if err == nil {
		e.doubted = c.findDoubted(s.History, source, acls.extra, quotas.extra)
	}

	aclDifferences, aclNotes := c.compareACLs(e, acls)
	if err != nil {
		return aclDifferences, err
	}

	if s.Copier == "" { // the notes are about what the copier does
		c.report(ctx, slices.Concat(aclNotes, quotas.notes))
	}
	return slices.Concat(aclDifferences, c.compareQuotas(e, quotas)), nil
}

// findDoubted returns the extra ACLs and quotas that the source may have revoked.
func (c *Comparer) findDoubted(h origin.History, source sourceRights, acls []adminapi.ACL, quotas []quotaKey) map[string]bool {
	extra := make(map[string]bool)
	if source.hasAuthorizer { // otherwise it lists no ACLs, whatever it has
		for _, a := range acls {
			extra[a.String()] = c.seenACLs[a]
		}
	}
	for _, key := range quotas {
		extra[key.String()] = false // one that the source has had is deleted
	}
	return c.origins.Update(h, extra)
}

func (c *Comparer) planACLs(e *effects) aclPlan {
	self := e.destination.copier
	if !e.destination.copierNeedsACLs() {
		self = ""
	}
	return planACLs(e.source.acls, e.destination.acls, c.seenACLs, self)
}

func (c *Comparer) compareACLs(e *effects, p aclPlan) (found []difference.Difference, _ []note) {
	resolve := func(ctx context.Context) error { return c.applyPlan(ctx, p) }
	switch changes := p.describe(); {
	case p.lockout != nil:
		found = append(found, differs("%v", p.lockout).ResolvedBy(resolve))
	case changes != "":
		found = append(found, differs("%s", changes).ResolvedBy(resolve))
	}
	found = slices.Concat(found, e.ofMode(), e.ofCutOvers(), e.ofExtraACLs(p.extra), e.ofOpenResources())

	notes := p.notes
	if !e.source.hasAuthorizer {
		notes = append(notes, note{noteSource, "the source has no authorizer"})
	}
	if mode := e.destination.mode.Mode; mode != string(acl.Enforce) {
		notes = append(notes, note{noteMode, "mode " + mode})
	}
	return found, notes
}

func differs(format string, args ...any) difference.Difference {
	return difference.New(adminapi.RightsDiffer, "", format, args...)
}

// andOthers returns the words that follow the first of n things.
func andOthers(n int, thing string) string {
	if n <= 1 {
		return ""
	}
	return fmt.Sprintf(" (and %s)", humanize.Count(int64(n-1), "other "+thing))
}

// report logs the notes that the last comparison did not have.
func (c *Comparer) report(ctx context.Context, notes []note) {
	current := make(map[note]bool, len(notes))
	logged := make(map[string]int)
	c.unequal = 0
	for _, n := range notes {
		if n.message == noteExtra || n.message == noteRejected || n.message == noteCutOver {
			c.unequal++
		}
		if !c.reported[n] {
			logged[n.message]++
			if logged[n.message] > loggedMax {
				continue // the next comparison logs it
			}
			level := slog.LevelWarn
			if n.message == noteOwn { // the copier usually has other rights on each side
				level = slog.LevelInfo
			}
			c.log.Log(ctx, level, n.message, "item", n.item)
		}
		current[n] = true
	}
	c.reported = current
}

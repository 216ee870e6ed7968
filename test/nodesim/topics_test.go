//go:build integration

package nodesim

import (
	"slices"
	"time"
)

// staleMax is how long a node may act on outdated metadata: twice the metadata lease.
const staleMax = 10 * time.Second

// incarnation is what the history proves about one topic id. Its times are conservative bounds.
type incarnation struct {
	name     string
	id       topicID
	create   *op        // nil: its creation was not acknowledged
	replicas [][]nodeID // as far as they were seen

	notBefore        time.Duration // it did not exist before this time
	seen             time.Duration // it existed by this time
	notDeletedBefore time.Duration // it was not deleted before this time
	deleted          time.Duration // its deletion was acknowledged at this time
	closed           time.Duration // no node may acknowledge writes to it after this time
	soleFrom         time.Duration // all earlier topics of its name are closed after this time
}

// incarnations are the topics of one name.
type incarnations struct {
	all []*incarnation
	// incomplete is set if a topic may have been created and deleted without any client seeing its
	// id.
	incomplete bool
}

// findIncarnations derives the incarnations from the requests for one topic name.
func findIncarnations(ops []*op) *incarnations {
	ts := &incarnations{}
	for _, o := range ops {
		if o.id != (topicID{}) {
			ts.observe(o)
		}
	}
	// A deletion by name without a response may have hit whatever had the name while it ran.
	for _, blind := range filter(ops, func(o *op) bool { return o.kind == deleteTopic && o.id == topicID{} && !o.rejected() }) {
		for _, t := range ts.all {
			if t.notBefore < blind.end {
				t.notDeletedBefore = min(t.notDeletedBefore, blind.start)
			}
		}
		ts.incomplete = ts.incomplete || slices.ContainsFunc(ops, func(o *op) bool {
			return o.kind == createTopic && !o.ok() && !o.rejected() && o.start < blind.end
		})
	}
	for _, t := range ts.all {
		t.closed = t.deleted
		for _, later := range ts.all {
			if later != t && later.notDeletedBefore >= t.seen {
				t.closed = min(t.closed, later.seen+staleMax)
			}
		}
	}
	for _, t := range ts.all {
		for _, earlier := range ts.all {
			if earlier != t && earlier.notDeletedBefore < t.seen {
				t.soleFrom = max(t.soleFrom, earlier.closed)
			}
		}
		if ts.incomplete || t.soleFrom > t.seen+staleMax {
			t.soleFrom = t.seen + staleMax
		}
	}
	return ts
}

func (ts *incarnations) observe(o *op) {
	t := ts.byID(o.id)
	if t == nil {
		t = &incarnation{name: o.topic, id: o.id, seen: never, notDeletedBefore: never, deleted: never}
		ts.all = append(ts.all, t)
	}
	t.seen = min(t.seen, o.end)
	if o.ok() && len(o.replicas) > len(t.replicas) {
		t.replicas = o.replicas
	}
	switch o.kind {
	case createTopic:
		t.create, t.notBefore = o, o.start
	case deleteTopic:
		t.notDeletedBefore = min(t.notDeletedBefore, o.start)
		if o.ok() {
			t.deleted = min(t.deleted, o.end)
		}
	}
}

func (ts *incarnations) byID(id topicID) *incarnation {
	if i := slices.IndexFunc(ts.all, func(t *incarnation) bool { return t.id == id }); i >= 0 {
		return ts.all[i]
	}
	return nil
}

// mayReach reports whether a request may legally have been applied to t.
func (t *incarnation) mayReach(o *op) bool {
	return (o.id == topicID{} || o.id == t.id) && t.notBefore < o.end && o.start < t.closed
}

// reached reports whether a successful request can only have been applied to t.
func (t *incarnation) reached(o *op) bool {
	return t.mayReach(o) && (o.id == t.id || o.start >= t.soleFrom && o.end <= t.notDeletedBefore)
}

// mayLiveAt reports whether a request may have reached an incarnation that is not closed at a time.
func (ts *incarnations) mayLiveAt(o *op, at time.Duration) bool {
	return ts.incomplete && o.id == topicID{} ||
		slices.ContainsFunc(ts.all, func(t *incarnation) bool { return t.mayReach(o) && at < t.closed })
}

package sharestate

import (
	"encoding/binary"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// A group's state moves to another cluster as share.Deliveries: the changes that lead to it from a new
// state at its start offset. They name the finished records too, so an offset that they leave out stays
// unfinished, whatever start offset comes with them. docs/design/formats.md describes the bytes.

// The first byte of Deliveries, which list runs of adjacent offsets.
const (
	formRuns = 1
	// formOrderedRuns also has the secret. The records between its heads count as Finished.
	formOrderedRuns = 2
)

// Deliveries returns the state of the offsets from start on, which must not be above a head that has
// waiting records. It leaves out when attempts have failed, because another cluster has another clock.
func (g *Group) Deliveries(start batch.Offset) share.Deliveries {
	if start >= g.Next {
		return ""
	}

	b := binary.AppendUvarint([]byte{formRuns}, uint64(g.Next))
	b = binary.AppendUvarint(b, uint64(start))
	if g.Secret.Exists() {
		b[0] = formOrderedRuns
		b = append(b, g.Secret[:]...)
	}

	// Without those times, neighbors may have become equal.
	var runs Spans[Record]
	for _, c := range g.appendChanges(nil, share.Range{First: start, Next: g.Next}) {
		c.Value.Returned = 0
		runs.Set(c.Range, c.Value)
	}
	for run := range runs.In(AllOffsets) {
		b = appendRun(b, run)
	}
	return share.Deliveries(b)
}

// ValidDeliveries reports whether d is a result of Group.Deliveries, within share.DeliveriesBytesMax.
func ValidDeliveries(d share.Deliveries) bool {
	_, changes := parseDeliveries(d)
	if len(changes) == 0 {
		return d == ""
	}

	start := changes[0].First
	g := NewGroup("", share.Position{Start: start, Deliveries: d})
	return g.Deliveries(start) == d && g.validCursors()
}

// parseDeliveries returns the secret and the ascending changes of d. Both are zero if d is empty or
// cannot be decoded.
func parseDeliveries(encoded share.Deliveries) (secret share.Secret, changes []Change) {
	if encoded == "" || len(encoded) > share.DeliveriesBytesMax {
		return share.Secret{}, nil
	}

	r := fields.NewReader([]byte(encoded))
	form := r.Number(formOrderedRuns)
	next := readOffset(r)
	at := readOffset(r)
	if form == formOrderedRuns {
		secret = r.Uuid()
	}
	r.Require(at < next && (form == formRuns || secret.Exists()))

	for len(r.Src) > 0 && r.Require(at < next) {
		c := readSpanAt(r, at, next, secret.Exists())
		changes = append(changes, c)
		at = c.Next
	}

	if !r.Ok() || at != next {
		return share.Secret{}, nil
	}
	return secret, changes
}

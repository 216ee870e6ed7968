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

// formRuns is the first byte of Deliveries that list runs of adjacent offsets.
const formRuns = 1

// Deliveries returns the state of the offsets from start on.
func (g *Group) Deliveries(start batch.Offset) share.Deliveries {
	if start >= g.Next {
		return ""
	}

	b := binary.AppendUvarint([]byte{formRuns}, uint64(g.Next))
	b = binary.AppendUvarint(b, uint64(start))

	at := start
	for span := range g.Unfinished(share.Range{First: start, Next: g.Next}) {
		b = appendRun(b, int64(span.First-at), Record{Status: Finished})
		b = appendRun(b, span.Len(), span.Value)
		at = span.Next
	}
	return share.Deliveries(appendRun(b, int64(g.Next-at), Record{Status: Finished}))
}

func appendRun(dst []byte, length int64, r Record) []byte {
	if length == 0 {
		return dst
	}

	dst = binary.AppendUvarint(dst, uint64(length))
	dst = binary.AppendUvarint(dst, uint64(r.Status))
	return binary.AppendUvarint(dst, uint64(r.Count))
}

// ValidDeliveries reports whether d is a result of Group.Deliveries, within share.DeliveriesBytesMax.
func ValidDeliveries(d share.Deliveries) bool {
	changes := parseDeliveries(d)
	if len(changes) == 0 {
		return d == ""
	}

	start := changes[0].First
	return NewGroup("", share.Position{Start: start, Deliveries: d}).Deliveries(start) == d
}

// parseDeliveries returns the ascending changes of d, or none if d is empty or cannot be decoded.
func parseDeliveries(encoded share.Deliveries) (changes []Change) {
	if encoded == "" || len(encoded) > share.DeliveriesBytesMax {
		return nil
	}

	r := fields.NewReader([]byte(encoded))
	r.Require(r.Number(formRuns) == formRuns)
	next := readOffset(r)
	at := readOffset(r)

	for len(r.Src) > 0 && r.Require(at < next) {
		c := readSpanAt(r, at, next, Finished)
		changes = append(changes, c)
		at = c.Next
	}

	if !r.Ok() || at != next {
		return nil
	}
	return changes
}

package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
)

// reading is what a response, or a part of a download, shows of a topic's records.
//
// It has no keys, values or search terms. A term is often a card or account number, and the readers
// of the audit log need not have the right to see records.
type reading struct {
	topic, detail string
	records       int
	spans         map[int32]offsetSpan // by partition
}

// offsetSpan is the lowest and the highest offset of some records.
type offsetSpan struct{ first, last int64 }

func (s offsetSpan) with(offset int64) offsetSpan {
	return offsetSpan{first: min(s.first, offset), last: max(s.last, offset)}
}

func (s offsetSpan) String() string {
	if s.first == s.last {
		return fmt.Sprint(s.first)
	}
	return fmt.Sprintf("%d-%d", s.first, s.last)
}

func newReading(topic, detail string) *reading {
	return &reading{topic: topic, detail: detail, spans: make(map[int32]offsetSpan)}
}

func (r *reading) add(partition int32, offset int64) *reading {
	span, seen := r.spans[partition]
	if !seen {
		span = offsetSpan{first: offset, last: offset}
	}
	r.spans[partition] = span.with(offset)
	r.records++
	return r
}

func (r *reading) addPreviews(records []*render.Preview) *reading {
	for _, p := range records {
		r.add(p.Partition, p.Offset)
	}
	return r
}

func (r *reading) addWhole(records []*render.Whole) *reading {
	for _, w := range records {
		r.add(w.Partition, w.Offset)
	}
	return r
}

// auditRead records a reading, unless it has no records. Consumers and the console poll, and mostly
// find nothing.
func (c *call) auditRead(r *reading) {
	if r.records > 0 {
		c.auditSearch(r)
	}
}

// auditSearch records a reading even without records, because a search then reveals that no record
// matches. Both functions must run before the records are sent, so that a response that is cut off
// has its event too.
func (c *call) auditSearch(r *reading) {
	var offsets []string
	for _, partition := range slices.Sorted(maps.Keys(r.spans)) {
		offsets = append(offsets, fmt.Sprintf("%d:%v", partition, r.spans[partition]))
	}
	c.api.cfg.Node.Audit(c.caller, audit.Event{
		Kind: audit.Read, Action: c.r.Method + " " + c.r.Pattern, Resource: acl.Topic(r.topic).String(),
		Detail: r.detail, Records: r.records, Offsets: strings.Join(offsets, ","), Result: audit.OK,
	})
}

// conditions names the kinds of conditions of a search, without their values.
func (c *call) conditions() string {
	given := slices.DeleteFunc([]string{"key", "header", "field", "text"}, func(name string) bool { return !c.query.Has(name) })
	if len(given) == 0 {
		return "without conditions"
	}
	return "by " + strings.Join(given, ", ")
}

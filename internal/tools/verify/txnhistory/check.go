package txnhistory

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// The kinds of violation that only transactions have. The package comment defines them. The first
// five count transactions.
const (
	AbortedRead      history.Kind = "aborted read"
	UncommittedRead  history.Kind = "uncommitted read"
	Lost             history.Kind = "lost transaction"
	Torn             history.Kind = "torn transaction"
	FencedCommit     history.Kind = "fenced commit"
	SkippedRead      history.Kind = "skipped read"
	WrongGroupOffset history.Kind = "wrong group offset"
	ReadCycle        history.Kind = "read cycle"
	Stuck            history.Kind = "stuck"
)

// maxCycleNames limits the transactions that the evidence of a cycle names.
const maxCycleNames = 4

// Check returns the violations. It does not change the History.
func (h *History) Check() history.Findings {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := history.Findings{Violations: maps.Clone(h.found.Violations), Evidence: slices.Clone(h.found.Evidence)}
	for id := range ID(len(h.transactions)) {
		h.checkOutcome(id, &r)
		h.checkOffsets(id, &r)
	}
	for i := range h.partitions {
		h.checkReads(int32(i), &r)
	}
	h.checkCycles(&r)
	return r
}

// part is a record of a transaction, or its offset for a group.
type part struct {
	partition int32
	offset    batch.Offset
	group     *group // nil for a record
	state     visibility
	read      bool // by any consumer
	early     bool
}

func (p part) String() string {
	if p.group != nil {
		return fmt.Sprintf("offset %d for group %s", p.offset, p.group.name)
	}
	return fmt.Sprintf("record at offset %d of partition %d", p.offset, p.partition)
}

func (h *History) parts(t *transaction) (parts []part) {
	for _, w := range t.writes {
		p := part{partition: w.partition, offset: w.acknowledged, read: w.read >= 0, early: w.early}
		if p.read {
			p.offset = w.read
		}
		switch {
		case w.readBack:
			p.state = visible
		case h.partitions[w.partition].complete:
			p.state = invisible
		}
		parts = append(parts, p)
	}
	if t.group != nil {
		parts = append(parts, part{partition: t.group.partition, offset: t.offset, group: t.group, state: t.stored, read: t.stored == visible})
	}
	return parts
}

// checkOutcome compares the visibility of a transaction's parts with each other and its outcome.
func (h *History) checkOutcome(id ID, r *history.Findings) {
	t := h.transactions[id]
	parts := h.parts(t)
	find := func(match func(part) bool) (p part, ok bool) {
		if i := slices.IndexFunc(parts, match); i >= 0 {
			return parts[i], true
		}
		return p, false
	}
	present, isPresent := find(func(p part) bool { return p.state == visible })
	missing, isMissing := find(func(p part) bool { return p.state == invisible })
	read, isRead := find(func(p part) bool { return p.read })
	early, isEarly := find(func(p part) bool { return p.early })
	report := func(kind history.Kind, p part, text string) {
		r.Add(kind, p.partition, []batch.Offset{p.offset}, "%s: its %v %s", h.describe(id), p, text)
	}
	switch {
	case t.outcome == Aborted && isRead:
		report(AbortedRead, read, "was read")
	case t.outcome == Aborted:
	case isPresent && isMissing:
		r.Add(Torn, missing.partition, []batch.Offset{missing.offset, present.offset},
			"%s: its %v is missing, but its %v is visible", h.describe(id), missing, present)
	case t.outcome == Committed && isMissing:
		report(Lost, missing, "is missing, and no other part is visible")
	case isMissing && isRead:
		report(AbortedRead, read, "was read, but the transaction did not commit")
	case isEarly:
		report(UncommittedRead, early, "was read before the producer asked to commit")
	}
	if t.fenced && (t.outcome == Committed || t.outcome == Unknown && isPresent) && len(parts) > 0 {
		report(FencedCommit, parts[0], "was committed after a newer instance of the producer had started")
	}
}

// checkOffsets compares the offsets at which a transaction's records were acknowledged and read.
func (h *History) checkOffsets(id ID, r *history.Findings) {
	for i, w := range h.transactions[id].writes {
		if w.read >= 0 && w.acknowledged >= 0 && w.read != w.acknowledged && !w.duplicated {
			r.Add(history.WrongOffset, w.partition, []batch.Offset{w.acknowledged, w.read},
				"record %d of transaction %d was acknowledged at offset %d, but is at %d", i, id, w.acknowledged, w.read)
		}
	}
}

// checkReads compares the reads of a partition with its last read.
func (h *History) checkReads(partition int32, r *history.Findings) {
	p := &h.partitions[partition]
	for _, read := range p.reads {
		first, _ := slices.BinarySearch(p.visible, read.start)
		last, _ := slices.BinarySearch(p.visible, read.end)
		if int(read.count) < last-first {
			r.Add(SkippedRead, partition, []batch.Offset{read.start, read.end - 1},
				"transaction %d read offsets %d to %d, and got %d of their %d committed records",
				read.reader, read.start, read.end-1, read.count, last-first)
		}
	}
}

// checkCycles searches the read dependencies depth first, and counts each edge that closes a cycle.
// It keeps its own stack, because a chain of dependencies can be as long as the history.
func (h *History) checkCycles(r *history.Findings) {
	const unvisited, finished = 0, -1
	depth := make([]int32, len(h.transactions)) // position in path plus 1, while it is there
	next := make([]int32, len(h.transactions))  // index of the next source to follow
	for root := range ID(len(h.transactions)) {
		if depth[root] != unvisited {
			continue
		}
		depth[root] = 1
		for path := []ID{root}; len(path) > 0; {
			id := path[len(path)-1]
			sources := h.transactions[id].sources
			if int(next[id]) == len(sources) {
				depth[id], path = finished, path[:len(path)-1]
				continue
			}
			source := sources[next[id]]
			next[id]++
			switch depth[source] {
			case unvisited:
				path = append(path, source)
				depth[source] = int32(len(path))
			case finished:
			default:
				h.reportCycle(path[depth[source]-1:], r)
			}
		}
	}
}

func (h *History) reportCycle(cycle []ID, r *history.Findings) {
	var names []string
	for _, id := range cycle[:min(len(cycle), maxCycleNames)] {
		names = append(names, h.describe(id))
	}
	if more := len(cycle) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	r.Add(ReadCycle, h.transactions[cycle[0]].writes[0].partition, nil,
		"each has read a record of the next: %s, transaction %d", strings.Join(names, ", "), cycle[0])
}

//go:build integration

package nodesim

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The invariants of docs/design/mirroring.md. The first has two rules.
const (
	copyWrong       rule = "a mirror has a record that the source has not committed there"
	copyMissing     rule = "a mirror lacks a record of the source"
	writersMixed    rule = "a topic has accepted the wrong writer"
	checkpointAhead rule = "a checkpoint is ahead of its mirror"
	offsetAhead     rule = "a copied offset is ahead"
	keyUnknown      rule = "a mirror does not know the key of a copied record"
)

// The rules of a promotion.
const (
	promotedEarly rule = "a planned promotion has left something behind"
	endMoved      rule = "a mirror has another end than its promotion reported"
)

// mirrorLog is what a read of a mirror's whole partition has returned.
type mirrorLog struct {
	start, end int64
	copied     []content
	// produced has the records with a producer ID, which only a promoted topic may have.
	produced []content
}

// mirrorCheck compares a read of a mirror with the source. It is pure.
type mirrorCheck struct {
	source *sourceLog
	mirror mirrorLog
	// listed has what confirmed plans have said about the partition.
	listed losses
}

// finding is a broken rule. The zero value means that there is none.
type finding struct {
	rule   rule
	detail string
}

func findingOf(r rule, format string, args ...any) finding {
	return finding{r, fmt.Sprintf(format, args...)}
}

// records checks that the mirror has the committed records of the source, and no others. After a
// truncation, it may have those of the former log instead, but not some of each.
func (c mirrorCheck) records() finding {
	if slices.ContainsFunc(c.source.forks, func(fork []*sourceRecord) bool { return c.compare(fork) == finding{} }) {
		return finding{}
	}
	return c.compare(c.source.records)
}

func (c mirrorCheck) compare(records []*sourceRecord) finding {
	committed := map[content]bool{}
	for _, r := range records {
		committed[r.content] = r.committed()
	}

	hasKey := map[string]bool{}
	for _, got := range c.mirror.copied {
		if !committed[got] {
			return findingOf(copyWrong, "%+v", got)
		}
		committed[got], hasKey[got.key] = false, true
	}

	for _, r := range c.absent(records, records) {
		switch {
		case r.offset >= c.mirror.end:
		case !r.tombstone:
			return findingOf(copyMissing, "%+v", r.content)
		case hasKey[r.key] && len(c.listed) == 0:
			return findingOf(keyRevived, "the tombstone %+v is gone, and its key is not", r.content)
		}
	}
	return finding{}
}

// absent returns the records that the mirror lacks, without those that are aborted, removed by the
// source, given up by a plan, or replaced by one of the records that the mirror may have copied.
func (c mirrorCheck) absent(records, mayHaveCopied []*sourceRecord) []*sourceRecord {
	present := map[content]bool{}
	for _, got := range c.mirror.copied {
		present[got] = true
	}

	// Before a loss, the mirror may have compacted with records that are beyond its end now. After a
	// truncation, the copier relies on such a record to replace one that lies in a gap of the mirror.
	beyondEnd := len(c.listed) > 0 || len(c.source.forks) > 0
	newest := map[string]int64{}
	for _, r := range mayHaveCopied {
		if r.committed() && (r.offset < c.mirror.end || beyondEnd) {
			newest[r.key] = max(newest[r.key], r.offset)
		}
	}

	return filter(records, func(r *sourceRecord) bool {
		return !present[r.content] && !r.aborted() && !r.removed && r.offset >= newest[r.key] && !c.isListed(r.offset)
	})
}

// isListed reports whether a plan has given up an offset for good. The end of a log is copied again.
func (c mirrorCheck) isListed(offset int64) bool {
	return slices.ContainsFunc(c.listed, func(l loss) bool { return l.first <= offset && offset < l.next && l.next != logEnd })
}

// lostAt returns when a plan has last given up a part of the mirror, or 0.
func (c mirrorCheck) lostAt() (at time.Duration) {
	for _, l := range c.listed {
		at = max(at, l.at)
	}
	return at
}

// reaches checks that the mirror has copied all that the source acknowledged before a time.
func (c mirrorCheck) reaches(broken rule, before time.Duration) finding {
	for _, r := range c.absent(c.source.records, c.source.everWritten()) {
		expired := r.tombstone && r.offset < c.mirror.end
		if r.ackedAt < before && !expired {
			return findingOf(broken, "it stands for %s, but %+v was acknowledged at %s", seconds(before), r.content, seconds(r.ackedAt))
		}
	}
	return finding{}
}

// checkpoint checks the mirror against the time of its checkpoint, and against the offsets that
// groups had on the standby before the read. After a loss, both count from the next checkpoint.
func (c mirrorCheck) checkpoint(at time.Duration, offsets []copiedOffset) finding {
	renewed := at > c.lostAt()
	if f := c.reaches(checkpointAhead, at); f.rule != "" && renewed {
		return f
	}

	for _, o := range offsets {
		// A restore moves groups past the records that it skips.
		raised := o.own && o.offset > o.original.offset && len(c.listed) == 0
		if raised || o.original.metadata == "" {
			return findingOf(offsetAhead, "%+v is not from the source", o)
		}
		if !renewed && o.original.at <= c.lostAt() {
			continue
		}

		if o.own && o.offset > c.mirror.end {
			return findingOf(offsetAhead, "%+v is beyond the end", o)
		}
		// A group may have written to any partition before it committed.
		if f := c.reaches(offsetAhead, o.original.at); f.rule != "" {
			return findingOf(offsetAhead, "%+v: %s", o, f.detail)
		}
	}
	return finding{}
}

// describe lists the ends of the logs for the reader of a failure.
func (c mirrorCheck) describe() string {
	const recordsShown = 25
	var text strings.Builder
	list := func(name string, records []string) {
		fmt.Fprintf(&text, "\n    %s: %s", name, strings.Join(records[max(len(records)-recordsShown, 0):], ", "))
	}

	var copied []string
	for _, got := range c.mirror.copied {
		copied = append(copied, got.String())
	}
	list("the mirror", copied)

	for i, log := range append(slices.Clone(c.source.forks), c.source.records) {
		var written []string
		for _, r := range filter(log, func(r *sourceRecord) bool { return r.offset < c.mirror.end+recordsShown/5 }) {
			written = append(written, r.String())
		}
		list(fmt.Sprint("log ", i+1, " of the source"), written)
	}
	return text.String()
}

// copiedOffset is a committed offset on the standby.
type copiedOffset struct {
	offset   int64
	own      bool         // it belongs to the partition that is checked
	original sourceCommit // with the same metadata; zero if there is none
}

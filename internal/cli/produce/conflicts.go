package produce

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/humanize"
)

const (
	// conflictsShownMax limits the conflicts that are reported at once, each in a message of its own.
	conflictsShownMax = 10
	// listedLinesMax limits the line numbers in a lineList, since the input may be endless.
	listedLinesMax = 10_000
	// unknownRangesMax limits the lines in a message about unknown outcomes, which can be all.
	unknownRangesMax = 20
)

// lineList counts lines, and keeps the numbers of the first listedLinesMax.
type lineList struct {
	count  int64
	listed []int64
}

func (l *lineList) add(line int64) {
	l.count++
	if len(l.listed) < listedLinesMax {
		l.listed = append(l.listed, line)
	}
}

// ranges formats the lines as lineRanges does. It ends with a note if it has left some out, which it
// does beyond rangesMax.
func (l *lineList) ranges(rangesMax int) []string {
	ranges := lineRanges(l.listed)
	if len(ranges) > rangesMax || l.count > int64(len(l.listed)) {
		return append(ranges[:min(len(ranges), rangesMax)], "and more")
	}
	return ranges
}

// question asks whether the lines are conflicts, as in "whether line 2 is a conflict".
func (l *lineList) question() string {
	lines := strings.Join(l.ranges(unknownRangesMax), ", ")
	if l.count == 1 {
		return "whether line " + lines + " is a conflict"
	}
	return "whether lines " + lines + " are conflicts"
}

// reportConflict names a conflict at once, because the summary of a stream may be far away. number
// counts the conflicts of the run, from 1.
func (p *produceRun) reportConflict(line, number int64) {
	switch {
	case number <= conflictsShownMax:
		p.reporter.Printf("line %d is not stored: its idempotency key is known with another record key or value", line)
	case number == conflictsShownMax+1:
		p.reporter.Printf("further conflicts are listed at the end")
	}
}

// conflictError describes the conflicts of the run, or returns nil if there are none. The tally must
// be locked.
func (p *produceRun) conflictError() error {
	conflicts := &p.tally.conflicts
	if conflicts.count == 0 {
		return nil
	}

	// reportConflict has explained the first conflicts, so only the others need a description.
	var parts []error
	if conflicts.count > conflictsShownMax {
		parts = append(parts, fmt.Errorf("%s not stored: the idempotency key is known with another record key or value",
			humanize.Count(conflicts.count, "conflicting line")))
	}
	for chunk := range slices.Chunk(conflicts.ranges(listedLinesMax), rangesPerLine) {
		parts = append(parts, errors.New("conflicting lines: "+strings.Join(chunk, ", ")))
	}

	if p.o.keyRun != "" {
		parts = append(parts, fmt.Errorf("run %q has stored other lines with these numbers", p.o.keyRun),
			errors.New("if lines were inserted, those that moved past the earlier end are now stored twice; "+
				"use another run name only for input that shares no line with the earlier one"))
	}
	if p.keepsConflicts {
		parts = append(parts, fmt.Errorf("`oncemq key conflicts %s` shows the conflicting records", p.o.topic))
	}
	return errors.Join(parts...)
}

// uncomparedError describes the dropped lines that may be conflicts, or returns nil if there are none.
// The tally must be locked.
func (p *produceRun) uncomparedError() error {
	lines := &p.tally.uncompared
	if lines.count == 0 {
		return nil
	}

	err := fmt.Errorf("cannot tell %s: the topic has dropped %s for a known idempotency key, "+
		"but has not said whether the record key or value differs", lines.question(), humanize.Count(lines.count, "line"))
	return errors.Join(err, errors.New(p.unknownAdvice()))
}

// reportUnclear warns of the lines that may be stored, duplicates or conflicts. They do not fail the
// run, because any failover leaves such lines. The tally must be locked.
func (p *produceRun) reportUnclear() {
	if lines := &p.tally.unclear; lines.count > 0 {
		p.reporter.Printf("warning: cannot tell %s; %s", lines.question(), p.unknownAdvice())
	}
}

// unknownAdvice says why an outcome is unknown, and where to look for conflicts.
func (p *produceRun) unknownAdvice() string {
	const cause = "a broker reports no outcome after a retry, or after many conflicts of a user without READ on the topic; "

	if p.keepsConflicts {
		return cause + "`oncemq key conflicts " + p.o.topic + "` shows any conflicts"
	}
	return cause + "`oncemq topic describe " + p.o.topic + "` counts the conflicts"
}

// Package offsetspec parses start and end positions in a partition, in kcat's syntax.
//
// Invariants:
//
//  1. Unrecognized input is an error, never a guess.
//  2. No resolved offset is below the partition's log start offset.
//
// ParseRange or ParseStart turns a flag into a Range. Range.FirstOffset resolves it against the
// offsets that a broker reports.
package offsetspec

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Range selects the records to read from a partition. The zero value selects all.
type Range struct {
	start startKind
	n     int64
	// From is the timestamp to start at, or zero if the start is not a time.
	From time.Time
	// Until is the timestamp to stop before, or zero if there is none.
	Until time.Time
}

type startKind uint8

const (
	fromBegin  startKind = iota
	fromEnd              // n records before the end
	fromOffset           // at offset n
	fromTime             // at the first record at or after From
)

// startsHelp lists the valid start positions.
const startsHelp = "beginning, end, N for offset N, -N for the last N records of each partition, or s@TIME"

// ParseRange parses a start (beginning, end, N, -N or s@TIME) and an end (e@TIME), each at most
// once. Its errors are usage errors.
func ParseRange(texts []string, now time.Time) (Range, error) {
	var r Range
	hasStart := false
	for _, text := range texts {
		if moment, ok := strings.CutPrefix(text, "e@"); ok {
			t, err := ParseTime(moment, now)
			if err == nil && !r.Until.IsZero() {
				err = errors.New("end time given more than once")
			}
			if err != nil {
				return r, err
			}
			r.Until = t
			continue
		}
		if hasStart {
			return r, errors.New("start offset given more than once")
		}
		hasStart = true
		if err := r.parseStart(text, now); err != nil {
			return r, err
		}
	}
	return r, nil
}

// ParseStart parses a start position as ParseRange does.
func ParseStart(text string, now time.Time) (r Range, err error) {
	return r, r.parseStart(text, now)
}

func (r *Range) parseStart(text string, now time.Time) (err error) {
	switch strings.ToLower(text) {
	case "beginning", "earliest":
		return nil
	case "end", "latest":
		r.start = fromEnd
		return nil
	}
	if moment, ok := strings.CutPrefix(text, "s@"); ok {
		r.start = fromTime
		r.From, err = ParseTime(moment, now)
		return err
	}
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil || n == -n && n != 0:
		return fmt.Errorf("invalid offset %q: must be %s", text, startsHelp)
	case text[0] == '+':
		return fmt.Errorf("invalid offset %q: write offset %d without a sign, or use `group reset --shift` for a relative move", text, n)
	case n < 0:
		r.start, r.n = fromEnd, -n
	default:
		r.start, r.n = fromOffset, n
	}
	return nil
}

// The accepted date formats. Those without a zone are read in the local one. Seconds may have a
// fraction. psql prints a space before the time, and only as much of the zone's offset as it needs.
// Abbreviations such as IST are not accepted, because they are ambiguous.
var (
	timeLayouts  = []string{"2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02 15:04:05", "2006-01-02 15:04"}
	localLayouts = append([]string{"2006-01-02"}, timeLayouts...)
	zonedLayouts = withZones(timeLayouts, "Z07:00", "Z07", "Z07:00:00")
)

func withZones(layouts []string, zones ...string) (zoned []string) {
	for _, layout := range layouts {
		for _, zone := range zones {
			zoned = append(zoned, layout+zone)
		}
	}
	return zoned
}

// LacksZone reports whether text is s@TIME with a date whose meaning depends on the local zone.
func LacksZone(text string) bool {
	moment, ok := strings.CutPrefix(text, "s@")
	return ok && slices.ContainsFunc(localLayouts, func(layout string) bool {
		_, err := time.Parse(layout, moment)
		return err == nil
	})
}

// ParseTime parses Unix milliseconds, a date with an optional time, or a negative duration relative
// to now. A duration may begin with whole days of 24 hours.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if ago, ok := strings.CutPrefix(text, "-"); ok {
		count, rest, hasDays := strings.Cut(ago, "d")
		if days, err := strconv.ParseUint(count, 10, 16); hasDays && err == nil {
			now, ago = now.Add(-time.Duration(days)*24*time.Hour), cmp.Or(rest, "0")
		}
		if d, err := time.ParseDuration(ago); err == nil && d >= 0 {
			return now.Add(-d), nil
		}
	} else if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.UnixMilli(n), nil
	}
	for _, layout := range slices.Concat(zonedLayouts, localLayouts) {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("invalid time %q: must be Unix milliseconds, 2026-01-31, 2026-01-31T15:04, or -15m for 15 minutes ago", text)
}

// FromEnd returns r with its start at the end of the partition.
func (r Range) FromEnd() Range { return Range{start: fromEnd, Until: r.Until} }

// Offset returns the start offset and whether the range starts at an absolute offset.
func (r Range) Offset() (offset int64, named bool) { return r.n, r.start == fromOffset }

// Last returns how many records before the end the range starts, and whether it starts from the end.
func (r Range) Last() (n int64, fromTheEnd bool) {
	if r.start != fromEnd {
		return 0, false
	}
	return r.n, true
}

// FirstOffset returns the lowest selected offset in a partition that holds [begin, end). It may be
// past end. since is the first offset with a timestamp at or after From.
func (r Range) FirstOffset(begin, end, since int64) int64 {
	switch r.start {
	case fromEnd:
		return max(end-r.n, begin)
	case fromOffset:
		return max(r.n, begin)
	case fromTime:
		return max(since, begin)
	default:
		return begin
	}
}

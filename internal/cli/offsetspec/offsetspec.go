// Package offsetspec reads where in a partition a person wants to begin and to end, as kcat writes it.
//
// Invariants:
//
//  1. What is not understood is an error, and never taken for something else.
//  2. No offset that is wanted lies before the begin of its partition.
//
// The path of a flag: ParseRange or ParseStart -> Range -> Wanted, with what a broker says of a partition.
package offsetspec

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Range says which records of a partition to read.
type Range struct {
	start startKind
	n     int64
	// From is the time of the first record that is read; zero: the begin is not told by time.
	From time.Time
	// Until is the time of the first record that is not read any more; zero: no such end.
	Until time.Time
}

type startKind uint8

const (
	fromBegin  startKind = iota
	fromEnd              // n records before the end
	fromOffset           // at offset n
	fromTime             // at the first record that is not older
)

// startsHelp says what can be begun at.
const startsHelp = "beginning, end, N for offset N, -N for the last N records of each partition, or s@TIME"

// ParseRange reads where to begin (beginning, end, N, -N or s@TIME) and where to end (e@TIME), each at most once. An
// error is a mistake in asking.
func ParseRange(texts []string, now time.Time) (Range, error) {
	var r Range
	hasStart := false
	for _, text := range texts {
		if moment, ok := strings.CutPrefix(text, "e@"); ok {
			t, err := parseTime(moment, now)
			if err == nil && !r.Until.IsZero() {
				err = errors.New("there are two ends")
			}
			if err != nil {
				return r, err
			}
			r.Until = t
			continue
		}
		if hasStart {
			return r, errors.New("there are two beginnings")
		}
		hasStart = true
		if err := r.parseStart(text, now); err != nil {
			return r, err
		}
	}
	return r, nil
}

// ParseStart reads where to begin, as ParseRange does.
func ParseStart(text string, now time.Time) (r Range, err error) {
	return r, r.parseStart(text, now)
}

func (r *Range) parseStart(text string, now time.Time) (err error) {
	switch text {
	case "beginning", "earliest":
		return nil
	case "end", "latest":
		r.start = fromEnd
		return nil
	}
	if moment, ok := strings.CutPrefix(text, "s@"); ok {
		r.start = fromTime
		r.From, err = parseTime(moment, now)
		return err
	}
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil || n == -n && n != 0:
		return fmt.Errorf("%q is not an offset: %s", text, startsHelp)
	case text[0] == '+':
		return fmt.Errorf("%q looks like a distance: offset %d is written without a sign, and `group reset` moves on by --shift", text, n)
	case n < 0:
		r.start, r.n = fromEnd, -n
	default:
		r.start, r.n = fromOffset, n
	}
	return nil
}

// timeLayouts are what a person types; without a zone it is this machine's.
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"}

// parseTime reads milliseconds since 1970, a date with or without a time, or how long ago.
func parseTime(text string, now time.Time) (time.Time, error) {
	if ago, ok := strings.CutPrefix(text, "-"); ok {
		if d, err := time.ParseDuration(ago); err == nil && d >= 0 {
			return now.Add(-d), nil
		}
	} else if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.UnixMilli(n), nil
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time: milliseconds since 1970, 2026-01-31, 2026-01-31T15:04, or -15m for 15 minutes ago", text)
}

// Offset is the offset to begin at, when one was named.
func (r Range) Offset() (offset int64, named bool) { return r.n, r.start == fromOffset }

// Wanted returns the lowest offset that is asked for in a partition. The partition may not reach it yet. since is the
// offset of the first record that is not older than From.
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

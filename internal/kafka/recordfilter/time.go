package recordfilter

import (
	"strings"
	"time"
)

// moment is a date, a date with a time, or a time of day. Without a zone, it is in UTC.
type moment struct {
	at                  time.Time
	isDate, isTimeOfDay bool
}

// momentBytesMax is above the length of any layout with nanoseconds.
const momentBytesMax = 48

// dateTimeLayouts also accept a fraction after the seconds.
var dateTimeLayouts = []string{
	time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07",
	"2006-01-02T15:04Z07:00", "2006-01-02T15:04",
}

// parseMoment parses RFC 3339, its common abbreviations, and the times that a decoder shows.
func parseMoment(b []byte) (m moment, ok bool) {
	const dateBytes = len(time.DateOnly)
	var layouts []string
	switch {
	case len(b) < len("15:04") || len(b) > momentBytesMax:
		return m, false
	case b[2] == ':':
		layouts, m.isTimeOfDay = []string{time.TimeOnly, "15:04"}, true
	case b[4] != '-':
		return m, false
	case len(b) <= dateBytes:
		layouts, m.isDate = []string{time.DateOnly}, true
	default:
		layouts = dateTimeLayouts
	}

	text := strings.ToUpper(string(b))
	if len(text) > dateBytes && text[dateBytes] == ' ' {
		text = text[:dateBytes] + "T" + text[dateBytes+1:]
	}
	for _, layout := range layouts {
		var err error
		if m.at, err = time.Parse(layout, text); err == nil {
			return m, true
		}
	}
	return m, false
}

// compare returns the order of m relative to a limit, and false if only one of them has a date. A
// limit that is a date stands for its whole day, so noon is not after that date. It is also false
// for a date and a limit within that day.
func (m moment) compare(limit moment) (order int, ok bool) {
	if sinceMidnight := limit.at.Sub(m.at); m.isDate && sinceMidnight > 0 && sinceMidnight < 24*time.Hour {
		return 0, false
	}
	if limit.isDate {
		m.at = m.at.Truncate(24 * time.Hour)
	}
	return m.at.Compare(limit.at), m.isTimeOfDay == limit.isTimeOfDay
}

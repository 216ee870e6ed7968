package offsetspec

import (
	"strings"
	"testing"
	"time"
)

func TestParseRange(t *testing.T) {
	const begin, end = 10, 20
	for text, want := range map[string]int64{
		"": 10, "beginning": 10, "EARLIEST": 10, "end": 20, "latest": 20, "0": 10, "10": 10, "15": 15, "20": 20, "25": 25,
		"-1": 19, "-10": 10, "-11": 10, "-9223372036854775807": 10, "-0": 10, "9223372036854775807": 9223372036854775807,
		"s@0": 17, "s@-1h e@-10m": 17, "e@-10m -1": 19,
	} {
		if r, err := ParseRange(strings.Fields(text), time.Now()); err != nil || r.FirstOffset(begin, end, 17) != want {
			t.Errorf("%s: FirstOffset() = %d, %v, want %d", text, r.FirstOffset(begin, end, 17), err, want)
		}
	}
	for _, text := range []string{"middle", "1.5", "--1", "9223372036854775808", "-9223372036854775808", "stored", "s@", "e@", "s@1 1", "e@1 e@2", "@1"} {
		if r, err := ParseRange(strings.Fields(text), time.Now()); err == nil {
			t.Errorf("ParseRange(%q) = %+v, want an error", text, r)
		}
	}
}

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.Local)
	for text, want := range map[string]time.Time{
		"0": time.UnixMilli(0), "1700000000123": time.UnixMilli(1700000000123),
		"-15m": now.Add(-15 * time.Minute), "-1h30m": now.Add(-90 * time.Minute), "-0s": now,
		"-1d": now.Add(-24 * time.Hour), "-2d12h": now.Add(-60 * time.Hour), "2026-02-28T23:59Z": time.Date(2026, 2, 28, 23, 59, 0, 0, time.UTC),
		"2026-02-28": time.Date(2026, 2, 28, 0, 0, 0, 0, time.Local), "2026-02-28T23:59": time.Date(2026, 2, 28, 23, 59, 0, 0, time.Local),
		"2026-02-28T23:59:58": time.Date(2026, 2, 28, 23, 59, 58, 0, time.Local), "2026-02-28T23:59:58.5Z": time.Date(2026, 2, 28, 23, 59, 58, 5e8, time.UTC),
		"2026-02-28T23:59:58+01:00": time.Date(2026, 2, 28, 22, 59, 58, 0, time.UTC),
	} {
		if got, err := ParseTime(text, now); err != nil || !got.Equal(want) {
			t.Errorf("ParseTime(%s) = %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-", "-5", "15m", "--5m", "yesterday", "2026-02-30", "12:00", "1.5", "1d", "-d", "-1d2", "-1d1d", "-1d-1h", "-1h1d", "-999999d"} {
		if got, err := ParseTime(text, now); err == nil {
			t.Errorf("ParseTime(%q) = %v, want an error", text, got)
		}
	}
}

func TestParseTimeAcceptsTimestampsOfPsql(t *testing.T) {
	for text, want := range map[string]time.Time{
		"2026-01-31 02:50:00+00":           time.Date(2026, 1, 31, 2, 50, 0, 0, time.UTC),
		"2026-01-31 02:50:00.123456+00":    time.Date(2026, 1, 31, 2, 50, 0, 123456e3, time.UTC),
		"2026-01-31 02:50:00.5-08":         time.Date(2026, 1, 31, 10, 50, 0, 5e8, time.UTC),
		"2026-01-31 08:20:00.123+05:30":    time.Date(2026, 1, 31, 2, 50, 0, 123e6, time.UTC),
		"1971-01-31 02:05:30-00:44:30":     time.Date(1971, 1, 31, 2, 50, 0, 0, time.UTC),
		"2026-01-31T02:50:00.123456+00:00": time.Date(2026, 1, 31, 2, 50, 0, 123456e3, time.UTC),
		"2026-01-31 03:50+01":              time.Date(2026, 1, 31, 2, 50, 0, 0, time.UTC),
		"2026-01-31 02:50:00.25":           time.Date(2026, 1, 31, 2, 50, 0, 25e7, time.Local),
	} {
		if got, err := ParseTime(text, time.Time{}); err != nil || !got.Equal(want) {
			t.Errorf("ParseTime(%q) = %v, %v, want %v", text, got, err, want)
		}
		if got, want := LacksZone("s@"+text), want.Location() == time.Local; got != want {
			t.Errorf("LacksZone(%q) = %v, want %v", text, got, want)
		}
	}

	// The other styles of psql are ambiguous.
	for _, text := range []string{"2026-01-31 02:50:00 IST", "01/02/2026 02:50:00 UTC", "2026-01-31 02:50:00+5", "2026-01-31 ", "infinity"} {
		if got, err := ParseTime(text, time.Time{}); err == nil {
			t.Errorf("ParseTime(%q) = %v, want an error", text, got)
		}
	}
}

package settings

import (
	"maps"
	"strings"
	"testing"
)

func TestNormalize(t *testing.T) {
	for given, want := range map[string]string{
		"retention.ms=7d": "604800000", "retention.ms=12h": "43200000", "retention.ms=500ms": "500",
		"retention.ms=1h30m": "5400000", "retention.ms=1.5 h": "5400000", "retention.ms=2w": "1209600000",
		"retention.ms=-1": "-1", "retention.ms=0s": "0", "retention.ms=365000d": "31536000000000",
		"log.retention.hours=7d": "168", "offsets.retention.minutes=12h": "720", "x.seconds=5min": "300",
		"segment.bytes=1GiB": "1073741824", "max.message.bytes=4MB": "4000000", "batch.size=16kib": "16384",
		"retention.bytes=1.5Gi": "1610612736", "retention.bytes=7B": "7", "max.request.size=1 TB": "1000000000000",
		"num.partitions=7d": "7d", "compression.type=lz4": "lz4", "group.max.size=1kB": "1kB",

		"log.retention.hours=90m": "must be a multiple of 1h", "x.minutes=1s": "must be a multiple of 1m",
		"retention.ms=0.5ms": "must be a multiple of 1ms", "retention.bytes=0.1KiB": "must be a multiple of 1 byte",
		"retention.ms=1M": errDuration.Error(), "retention.ms=1GiB": errDuration.Error(), "retention.ms=-1d": errDuration.Error(),
		"retention.ms=1h30": errDuration.Error(), "retention.ms=d": errDuration.Error(), "retention.ms=1e3": errDuration.Error(),
		"segment.bytes=7d": errSize.Error(), "segment.bytes=4M": errSize.Error(),
		"retention.ms=99999999999999d": errTooLarge.Error(), "retention.bytes=8388608TiB": errTooLarge.Error(),
	} {
		name, value, _ := strings.Cut(given, "=")
		got, err := Normalize(name, value)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", given, got, want)
		}
	}
}

func TestParseMapReturnsPlainNumbers(t *testing.T) {
	got, err := ParseMap([]string{"log.retention.ms=7d", "log.segment.bytes=1GiB", "log.roll.hours=2d"})
	want := map[string]string{"log.retention.ms": "604800000", "log.segment.bytes": "1073741824", "log.roll.hours": "48"}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("ParseMap() = %v, %v, want %v", got, err, want)
	}
	if _, err := ParseMap([]string{"log.segment.bytes=2GiB"}); err == nil || !strings.Contains(err.Error(), `"2GiB"`) {
		t.Errorf("size above the limit: error = %v, want one that quotes the input", err)
	}
}

package queue

import (
	"runtime"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// deadLetter has empty headers of its record, and then the broker's with some more as NAME=VALUE.
func deadLetter(empty int, more ...string) *record.Record {
	added := append([]string{letterlog.KafkaPrefix + "topic=t", letterlog.KafkaPrefix + "group=w"}, more...)
	return new(newRecord(nil, nil, func(yield func(name, value []byte) bool) {
		for range empty {
			yield([]byte{}, nil)
		}
		for _, pair := range append(added, "dead-letter-id=1") {
			name, value, _ := strings.Cut(pair, "=")
			yield([]byte(name), []byte(value))
		}
	}))
}

func TestHeadersOfADeadLetterTakeNoMemory(t *testing.T) {
	const headers = 200_000
	r := deadLetter(headers)

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	letter, retry := parseLetter("w", 0, r)
	count := 0
	for range retry {
		count++
	}
	runtime.ReadMemStats(&after)

	if letter.Status != Failed || count != headers+4 {
		t.Errorf("status = %s with %d headers, want failed with %d", letter.Status, count, headers+4)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > headers {
		t.Errorf("allocated %d bytes for %d headers", allocated, headers)
	}
}

func TestRecordWithTooManyAddedHeadersIsNoDeadLetter(t *testing.T) {
	r := deadLetter(1, strings.Fields(strings.Repeat("a=b ", letterlog.AddedMax))...)
	if letter, _ := parseLetter("w", 0, r); letter.Status != NotFound {
		t.Errorf("status = %s, want not_found", letter.Status)
	}
}

func TestDeadLetterSaysWhyItLacksItsRecord(t *testing.T) {
	for want, r := range map[string]*record.Record{
		"there is no key, value or header": deadLetter(0), // without the header that gives the reason
		"the record was too large":         deadLetter(0, letterlog.HeaderOmitted+"=too-large"),
		"the record was deleted":           deadLetter(0, letterlog.HeaderOmitted+"=deleted"),
	} {
		if letter, _ := parseLetter("w", 0, r); letter.Status != NoRecord || !strings.HasSuffix(letter.Problem, want) {
			t.Errorf("status = %s (%s), want no_record (%s)", letter.Status, letter.Problem, want)
		}
	}
}

package mirrorrules_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// These tests write a source's log as words, which parseLog reads:
//
//	ab      a batch with the keys a and b; an upper-case key is a tombstone
//	ab1     the same batch in a transaction of producer 1
//	+1, -1  the commit marker and the abort marker of producer 1
//	_5      five offsets without a batch
//	.       a batch without records
//
// A mirror is written as its batches. "0-1ab" has the offsets 0 to 1 and the keys a and b, and
// "2-3*" is a filler.

func fetch(l *sourcelog.Log, offset batch.Offset, maxBytes int, first bool) recordclient.Response {
	return recordclient.Response{FetchResponseTopicPartition: new(l.Fetch(int64(offset), maxBytes, first)), First: first}
}

// The codecs are shared, because they take long to set up.
var (
	parser       = record.NewFilter(1 << 20)
	decompressor = kgo.DefaultDecompressor()
)

// mirror is a log that takes batches on the broker's conditions.
type mirror struct {
	t       *testing.T
	end     batch.Offset
	batches []mirrorrules.MirroredBatch
	records []sourcelog.Record // as franz-go decodes them
	// marksGaps makes fetch respond like a broker with gap markers.
	marksGaps bool
}

func (m *mirror) store(mirrored []mirrorrules.MirroredBatch) {
	m.t.Helper()
	for _, c := range mirrored {
		c.Bytes = slices.Clone(c.Bytes)
		h, fault := batch.CheckMirrored(c.Bytes)
		if fault != batch.FaultNone || h != c.Header || h.BaseOffset != m.end {
			m.t.Fatalf("at the mirror's end %d: batch %+v with the header %+v: %v", m.end, h, c.Header, fault)
		}
		if _, err := parser.Parse(c.Bytes, h); err != nil {
			m.t.Fatalf("batch %+v: %v", h, err)
		}

		p := &kmsg.FetchResponseTopicPartition{RecordBatches: c.Bytes}
		decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: int64(m.end)}, p, decompressor, nil)
		if decoded.Err != nil || int64(len(decoded.Records)) != c.Records() {
			m.t.Fatalf("batch %+v has %d records: %v", h, len(decoded.Records), decoded.Err)
		}
		for _, r := range decoded.Records {
			m.records = append(m.records, sourcelog.Record{Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: string(r.Key), Value: string(r.Value)})
		}

		m.batches = append(m.batches, c)
		m.end = h.NextOffset()
	}
}

// String describes each batch as FIRST-LAST with its keys, or with "*" for a filler.
func (m *mirror) String() string {
	var words []string
	for _, c := range m.batches {
		keys := map[bool]string{true: "*"}[c.Control()]
		for _, r := range m.records {
			if r.Offset >= int64(c.BaseOffset) && r.Offset <= int64(c.LastOffset()) {
				keys += r.Key
			}
		}
		words = append(words, fmt.Sprintf("%d-%d%s", c.BaseOffset, c.LastOffset(), keys))
	}
	return strings.Join(words, " ")
}

// copyAll converts a log, one batch per response.
func (m *mirror) copyAll(l *sourcelog.Log) error {
	c := mirrorrules.NewConverter(m.end, batch.Offset(l.Start))
	for range len(l.Batches) + 1 {
		r := fetch(l, c.Next(), 1, true)
		mirrored, err := c.Add(r)
		m.store(mirrored)
		clear(r.RecordBatches)
		if err != nil {
			return err
		}
	}
	return nil
}

// fetch returns the first batch that ends at or above an offset. Its records must be consecutive.
func (m *mirror) fetch(from batch.Offset) []byte {
	c := m.batches[slices.IndexFunc(m.batches, func(c mirrorrules.MirroredBatch) bool { return c.LastOffset() >= from })]
	if !m.marksGaps || !c.HasGaps() || c.NextOffset() < m.end {
		return c.Bytes
	}

	var records []byte
	if last := c.BaseOffset + batch.Offset(c.Count) - 1; from <= last {
		records = slices.Clone(c.Bytes)
		batch.SetLastOffset(records, last)
	}
	return append(records, batch.NewGapMarker(c.LastOffset(), 1)...)
}

// check runs a Tail on the mirror and a LogComparison on the source, one batch per response.
func (m *mirror) check(source *sourcelog.Log, compacted bool) (fetches int, _ error) {
	tail := mirrorrules.NewTail(0, m.end, record.NewDecompressor(1<<20))
	for ; !tail.Done(); fetches++ {
		p := &kmsg.FetchResponseTopicPartition{RecordBatches: m.fetch(tail.Next()), LastStableOffset: int64(m.end)}
		if err := tail.Add(recordclient.Response{FetchResponseTopicPartition: p, First: true}); err != nil {
			return fetches, err
		}
	}

	c := tail.Compare(batch.Offset(source.Start), compacted)
	for i := 0; !c.Done(); i++ {
		if err := c.Add(fetch(source, c.Next(), 1, true)); err != nil {
			return fetches, err
		}
		if i > len(source.Batches) {
			m.t.Fatalf("the comparison is stuck at offset %d", c.Next())
		}
	}
	return fetches, nil
}

// parseLog builds a log from the words that the top of this file explains.
func parseLog(text string) *sourcelog.Log {
	l := new(sourcelog.Log)
	for word := range strings.FieldsSeq(text) {
		keys := strings.TrimRight(word, "0123456789")
		var number int64
		_, err := fmt.Sscan(word[len(keys):], &number)

		var pairs []string
		for key := range strings.SplitSeq(keys, "") {
			pairs = append(pairs, strings.ToLower(key), map[bool]string{true: "value"}[key == strings.ToLower(key)])
		}
		switch {
		case keys == "_":
			l.End += number
		case keys == "+":
			l.Append(sourcelog.Commit, number)
		case keys == "-":
			l.Append(sourcelog.Abort, number).Horizon = true
		case keys == ".":
			l.Append(sourcelog.Plain, 9, pairs...).Records = nil
		case err == nil:
			l.Append(sourcelog.Transactional, number, pairs...)
		default:
			l.Append(sourcelog.Plain, 9, pairs...)
		}
	}
	return l
}

func TestOffsetGapsExtendThePrecedingBatchWherePossible(t *testing.T) {
	for _, c := range []struct {
		source     string
		start, end int64 // of the source and of the mirror
		want       string
	}{
		{source: "ab c", want: "0-1ab 2-2c"},
		{source: "a1 +1 x1 -1 . _3 b1 +1", want: "0-7a 8-9b"},
		{source: "x1 a2 -1 b1 +2 +1", want: "0-0* 1-2a 3-5b"},
		{source: "a x1 b", want: "0-0a"},
		{source: "+1 x1 -1 +1", want: "0-3*"},
		{source: "a _4294967296 b", want: "0-2147483646a 2147483647-4294967293* 4294967294-4294967296* 4294967297-4294967297b"},
		{source: "_5 abc", start: 6, want: "0-4* 5-7abc"},
		{source: "_5 ab1", start: 6, want: ""},
		{source: "_5", start: 5, want: "0-4*"},
		{source: "a _5", want: "0-0a"},
		{source: "abc d", end: 2, want: "2-2c 3-3d"},
		{source: "xyz1 -1 d", end: 2, want: "2-3* 4-4d"},
	} {
		l := parseLog(c.source)
		l.Start = c.start
		m := &mirror{t: t, end: batch.Offset(c.end)}
		converter := mirrorrules.NewConverter(m.end, batch.Offset(l.Start))
		for range len(l.Batches) + 1 {
			mirrored, err := converter.Add(fetch(l, converter.Next(), 1, true))
			if err != nil {
				t.Fatalf("source %q: %v", c.source, err)
			}
			m.store(mirrored)
		}

		if m.store(converter.Flush()); m.String() != c.want {
			t.Errorf("source %q from %d: mirror = %s, want %s", c.source, c.start, m, c.want)
		}
	}
}

func TestBadBatchEndsTheCopyAndNamesItsOffset(t *testing.T) {
	set := func(at int, values ...byte) func([]byte) []byte {
		return func(b []byte) []byte {
			copy(b[at:], values)
			return kafkatest.Seal(b)
		}
	}
	for want, corrupt := range map[string]func([]byte) []byte{
		"crc mismatch":         func(b []byte) []byte { b[len(b)-2]++; return b },
		"older than v2":        set(16, 0),
		"batchLength is below": set(8, 0, 0, 0, 3),
		"batch is truncated":   set(8, 1),
		"base offset is out":   set(0, 0xff),
		"last stable offset":   set(6, 1),
		"overlap":              set(7, 0),
		"last offset delta":    set(23, 0x7f, 0xff, 0xff, 0xff),
		"record count":         set(60, 2),
	} {
		l := parseLog("a +1 b c")
		l.Batches[2].Corrupt = corrupt
		m := &mirror{t: t}

		bad, _ := errors.AsType[recordclient.BadBatchError](m.copyAll(l))
		if bad.Offset != 2 || !strings.Contains(bad.Reason, want) || m.String() != "0-1a" {
			t.Errorf("error = %v and mirror = %s, want %q at offset 2 and all before it", bad, m, want)
		}
	}
}

func TestAbsurdGapIsNotFilled(t *testing.T) {
	for _, source := range []string{"a _99999999999999 b", "a _99999999999999 +1", "_99999999999999"} {
		l := parseLog(source)
		if len(l.Batches) == 0 {
			l.Start = l.End
		}

		m := &mirror{t: t}
		if _, bad := errors.AsType[recordclient.BadBatchError](m.copyAll(l)); !bad || m.end > 1 {
			t.Errorf("source %q: rejected = %t, and the mirror ends at %d", source, bad, m.end)
		}
	}
}

// Kafka reads the last stable offset before the batches. A wrong base offset passes the CRC.
func TestResponseIsCutBeforeDoubtfulBatches(t *testing.T) {
	l := parseLog("a b c")
	r := fetch(l, 0, 1000, true)
	r.LastStableOffset = 2
	m := &mirror{t: t}
	mirrored, err := mirrorrules.NewConverter(0, 0).Add(r)
	if m.store(mirrored); err != nil || m.String() != "0-0a 1-1b" {
		t.Errorf("below the last stable offset: mirror = %s, error = %v", m, err)
	}

	l.Batches[1].Corrupt = func(b []byte) []byte { b[7] = 2; return b }
	m = &mirror{t: t}
	mirrored, err = mirrorrules.NewConverter(0, 0).Add(fetch(l, 0, 1000, true))
	if m.store(mirrored); err == nil || m.String() != "0-0a" {
		t.Errorf("with an overlap: mirror = %s, error = %v", m, err)
	}
}

func TestLogComparisonFindsDivergence(t *testing.T) {
	const none, undecided = -1, -2
	for _, c := range []struct {
		copied, source string
		removed        [2]int // the batches that the mirror has compacted away
		start          int64
		compacted      bool
		want           batch.Offset
	}{
		{copied: "", source: "a", want: none},
		{copied: "a b", source: "ab c", want: none},
		{copied: "a b", source: "a B", want: 1},
		{copied: "a b", source: "a c", want: 1},
		{copied: "a b", source: "a c d", start: 2, want: none},
		{copied: "a b", source: "a _1 b", want: 1},
		{copied: "a b", source: "a _1 b", compacted: true, want: none},
		{copied: "a b", source: "a . b", compacted: true, want: none},
		{copied: "a b", source: "a +1", want: 1},
		{copied: "a b", source: "a b1 -1", want: 1},
		{copied: "a b", source: "a b1", want: undecided},
		{copied: "a +1 +1", source: "a x1 -1 b", want: none},
		{copied: "a +1 +1", source: "a +1 b", want: 2},
		{copied: "+1 +1", source: "b +1", want: 0},
		{copied: "a +1 +1", source: "a b +1 b", want: 1},
		{copied: "a +1 +1", source: "a b +1 c b", compacted: true, want: none},
		{copied: "a +1 +1", source: "a b B", compacted: true, want: 2},
		{copied: "a +1 +1", source: "a B +1", compacted: true, want: 1},
		{copied: "a +1 +1", source: "a +1 A a", compacted: true, want: none},
		{copied: "a b B +1", removed: [2]int{1, 3}, source: "a b B +1", compacted: true, want: none},
		{copied: "a b c +1", removed: [2]int{1, 3}, source: "a b c +1", compacted: true, want: 1},
		{copied: "a +1 +1", source: "a b c b c1 -1", compacted: true, want: 2},
	} {
		m := &mirror{t: t}
		words := strings.Fields(c.copied)
		for _, end := range []int{c.removed[1], len(words)} {
			if err := m.copyAll(parseLog(strings.Join(words[:end], " "))); err != nil {
				t.Fatal(err)
			}
		}
		m.batches = slices.Delete(m.batches, c.removed[0], c.removed[1])
		source := parseLog(c.source)
		source.Start = c.start

		for _, m.marksGaps = range []bool{false, true} {
			_, err := m.check(source, c.compacted)
			got := map[bool]batch.Offset{true: none, false: undecided}[err == nil]
			if diverged, ok := errors.AsType[mirrorrules.DivergedError](err); ok {
				got = diverged.Offset
			}
			if got != c.want {
				t.Errorf("%+v, gap markers %v: error = %v", c, m.marksGaps, err)
			}
		}
	}
}

// The mirror's compaction has removed the fillers after its last record.
func TestTailCrossesALongHoleInFewFetches(t *testing.T) {
	l := parseLog("a b _1000000000 +1")
	m := &mirror{t: t}
	if err := m.copyAll(parseLog("a b")); err != nil {
		t.Fatal(err)
	}
	m.end = batch.Offset(l.End - 1)
	if err := m.copyAll(l); err != nil {
		t.Fatal(err)
	}

	l.Batches[1].Records[0].Value = "changed"
	fetches, err := m.check(l, false)
	if diverged, _ := errors.AsType[mirrorrules.DivergedError](err); diverged.Offset != 1 || fetches > 25 {
		t.Errorf("after %d fetches: %v, want a divergence at offset 1", fetches, err)
	}
}

// choices are the input of a fuzz test. They are zero once they are used up.
type choices []byte

func (c *choices) below(n int) int {
	if len(*c) == 0 {
		return 0
	}
	choice := int((*c)[0]) % n
	*c = (*c)[1:]
	return choice
}

// change appends to a log, or removes a part of it as retention and compaction do.
func (c *choices) change(l *sourcelog.Log, removed map[int64]bool) {
	remove := func(records []sourcelog.Record) {
		for _, r := range records {
			removed[r.Offset] = true
		}
	}

	switch kind := c.below(10); kind {
	case 0, 1, 2, 3:
		pairs := slices.Repeat([]string{"key", fmt.Sprint(l.End)}, 1+c.below(4))
		b := l.Append(sourcelog.Kind(kind%2), int64(c.below(3)), pairs...)
		b.Codec = &codectest.Codecs[[]int{0, 0, 2, 3}[c.below(4)]] // none and snappy are fast
		b.Horizon = c.below(4) == 0
	case 4, 5, 6:
		l.Append(sourcelog.Commit+sourcelog.Kind(kind%2), int64(c.below(3))).Horizon = c.below(4) == 0
	case 7:
		l.End += []int64{1, 100, batch.SpanMax - 1, batch.SpanMax, 1 << 33}[c.below(5)]
		l.Append(sourcelog.Commit, 9)
	case 8:
		if len(l.Batches) > 0 {
			b := l.Batches[c.below(len(l.Batches))]
			from := c.below(len(b.Records) + 1)
			to := from + c.below(len(b.Records)-from+1)
			remove(b.Records[from:to])
			b.Records = slices.Delete(b.Records, from, to)
		}
	case 9:
		l.Start = min(l.Start+int64(c.below(8)), l.LastStable())
		for _, b := range l.Batches {
			remove(slices.DeleteFunc(slices.Clone(b.Records), func(r sourcelog.Record) bool { return r.Offset >= l.Start }))
		}
	}
}

// FuzzConverter copies a log while it changes, with responses of any size and with restarts.
func FuzzConverter(f *testing.F) {
	for seed := range testsize.Pick[byte](20, 100) {
		input := make([]byte, 400)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(input)
		f.Add(input)
	}

	f.Fuzz(func(t *testing.T, input []byte) {
		c, l, m := choices(input[:min(len(input), 1000)]), new(sourcelog.Log), &mirror{t: t}
		removed := make(map[int64]bool)
		committed := make(map[sourcelog.Record]bool) // at any time
		converter := mirrorrules.NewConverter(0, 0)

		step := func(maxBytes int, first, restart bool) {
			if restart || int64(converter.Next()) < l.Start {
				if _, err := m.check(l, true); err != nil {
					t.Fatalf("check of the mirror %s: %v", m, err)
				}
				converter = mirrorrules.NewConverter(m.end, batch.Offset(l.Start))
			}

			whole := *l
			whole.Start = 0 // the first batch is copied whole
			for _, r := range whole.Committed() {
				committed[r] = true
			}

			r := fetch(l, converter.Next(), maxBytes, first)
			mirrored, err := converter.Add(r)
			if err != nil {
				t.Fatal(err)
			}
			m.store(mirrored)
			clear(r.RecordBatches)
			if int64(m.end) > l.LastStable() {
				t.Fatalf("the mirror %s is beyond the last stable offset %d", m, l.LastStable())
			}
		}

		for len(c) > 0 {
			if c.below(3) > 0 {
				c.change(l, removed)
			} else {
				step(3*c.below(200), c.below(2) == 0, c.below(8) == 0)
			}
		}
		for producer := range int64(3) {
			l.Append(sourcelog.Commit, producer)
		}
		for range len(l.Batches) {
			step(1, true, false)
		}

		if i := slices.IndexFunc(m.records, func(r sourcelog.Record) bool { return !committed[r] }); i >= 0 {
			t.Fatalf("the mirror has %v, which the source never committed", m.records[i])
		}
		left := slices.DeleteFunc(m.records, func(r sourcelog.Record) bool { return removed[r.Offset] })
		if want := l.Committed(); !slices.Equal(left, want) || int64(m.end) != l.End {
			t.Fatalf("mirror = %v up to %d, want %v up to %d", left, m.end, want, l.End)
		}
	})
}

// FuzzMalformedResponse requires that any bytes with a valid CRC give an error or contiguous
// batches.
func FuzzMalformedResponse(f *testing.F) {
	for _, b := range parseLog("_3 abc x1 -1 .").Batches {
		f.Add(b.Encode(), int64(4))
	}

	f.Fuzz(func(t *testing.T, data []byte, end int64) {
		end &= 1<<40 - 1
		respond := func() recordclient.Response {
			p := &kmsg.FetchResponseTopicPartition{RecordBatches: slices.Clone(data), LastStableOffset: 1 << 41}
			p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 1}}
			if h, ok := batch.ParseHeader(data); ok && h.Size >= batch.HeaderSize && h.Size <= len(data) {
				kafkatest.Seal(p.RecordBatches[:h.Size])
			}
			return recordclient.Response{FetchResponseTopicPartition: p, First: true}
		}

		tail := mirrorrules.NewTail(0, batch.Offset(end), record.NewDecompressor(1<<20))
		_ = tail.Add(respond())
		_ = tail.Compare(0, true).Add(respond())

		converter := mirrorrules.NewConverter(batch.Offset(end), 0)
		mirrored, _ := converter.Add(respond())
		for _, c := range append(mirrored, converter.Flush()...) {
			if int64(c.BaseOffset) != end || c.Size != len(c.Bytes) || c.Transactional() && !c.Control() {
				t.Fatalf("at offset %d: batch %+v", end, c.Header)
			}
			end = int64(c.NextOffset())
		}
	})
}

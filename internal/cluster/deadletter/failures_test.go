package deadletter

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

var errInjected = errors.New("injected failure")

// newFailureBatch returns a batch for the rejected offsets from 0 to before next.
func newFailureBatch(next batch.Offset, limit int, read ReadFunc) *failureBatch {
	failed := []share.Failed{{Range: share.Range{Next: next}, Count: 2, Cause: share.Rejected}}
	letters := share.DeadLetters{Group: "billing", ID: share.StateID{0xab}, Records: failed}
	target := settings.Defaults()
	target.MessageBytes = limit

	return &failureBatch{
		failures:   Failures{DeadLetters: letters, Source: metadata.PartitionID{Partition: 3}, Read: read, Copy: true},
		sourceName: "payments",
		idHeader:   "id",
		target:     &target,
		room:       batchBytes,
		roomMax:    batchBytes,
	}
}

// storedAs returns a batch with some records, which ends with the last of them.
func storedAs(first batch.Offset, records ...record.Record) Stored {
	last := records[len(records)-1].Offset
	h := batch.Header{BaseOffset: first, LastOffsetDelta: int32(last - first), Term: 4, BaseTimestamp: 1000}

	return Stored{Header: h, Each: func(visit func(*record.Record)) error {
		for _, r := range records {
			if string(r.Value) == "unreadable" {
				return errInjected
			}
			visit(&r)
		}
		return nil
	}}
}

func readOnly(stored Stored) ReadFunc {
	return func(_ context.Context, _ batch.Offset, use func(Stored)) (batch.Offset, error) {
		use(stored)
		return stored.NextOffset(), nil
	}
}

// readValues reads batches of one record each. The values "deleted", "unreadable" and "failing" stand
// for those results.
func readValues(values ...string) ReadFunc {
	return func(_ context.Context, from batch.Offset, use func(Stored)) (batch.Offset, error) {
		switch value := values[from]; value {
		case "failing":
			return 0, errInjected
		case "deleted":
		default:
			use(storedAs(from, record.Record{Offset: from, Value: []byte(value)}))
		}
		return from + 1, nil
	}
}

// built returns the records of a batch, which must be valid. Several must be within the limit.
func built(t *testing.T, b *failureBatch) (records []record.Record) {
	t.Helper()
	if err := b.build(t.Context()); err != nil {
		t.Fatal(err)
	}
	h, fault := batch.CheckProduce(b.data)
	if fault != batch.FaultNone || h.Count > 1 && h.Size > b.target.MessageBytes {
		t.Fatalf("the batch has the fault %v and %d bytes, want none and at most %d", fault, h.Size, b.target.MessageBytes)
	}
	plain, err := record.NewDecompressor(record.WindowMax).Decompress(h, b.data[batch.HeaderSize:])
	if err != nil {
		t.Fatal(err)
	}

	for r, err := range record.All(plain, h) {
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, r)
	}
	return records
}

func headerLines(r record.Record) (lines []string) {
	for name, value := range r.Headers() {
		lines = append(lines, fmt.Sprintf("%s=%s", name, value))
	}
	return lines
}

func TestFailureHasKafkasHeadersAndKeepsItsOwn(t *testing.T) {
	own := func(yield func(name, value []byte) bool) {
		for _, name := range []string{"trace", "id", "__dlq.errors.offset", letterlog.HeaderOmitted} {
			yield([]byte(name), []byte("own"))
		}
	}
	plain := record.AppendWithHeaders(nil, 0, []byte("key"), []byte("value"), own)
	var read ReadFunc
	for r := range record.All(plain, batch.Header{Count: 1}) {
		read = readOnly(storedAs(0, r))
	}
	headersOnly := newFailureBatch(1, 1000, read)
	headersOnly.failures.Copy = false

	added := []string{
		"__dlq.errors.topic=payments", "__dlq.errors.partition=3", "__dlq.errors.offset=0", "__dlq.errors.group=billing",
		"__dlq.errors.delivery.count=2", "__dlq.errors.message=Offset rejected by client.", "id=ab000000000000000000000000000000-0-4-1000",
	}
	want := slices.Insert(slices.Clone(added), len(added)-1, "oncemq.omitted=disabled")
	if r := built(t, headersOnly)[0]; r.Key != nil || r.Value != nil || !slices.Equal(headerLines(r), want) {
		t.Errorf("without a copy: %q, %q, %q, want only the headers %q", r.Key, r.Value, headerLines(r), want)
	}

	want = append([]string{
		"trace=own", "oncemq.original.id=own", "oncemq.original.__dlq.errors.offset=own", "oncemq.original.oncemq.omitted=own",
	}, added...)
	if r := built(t, newFailureBatch(1, 1000, read))[0]; string(r.Key) != "key" || string(r.Value) != "value" || !slices.Equal(headerLines(r), want) {
		t.Errorf("with a copy: %q, %q, %q, want key, value and %q", r.Key, r.Value, headerLines(r), want)
	}
}

func TestOnlyAPermanentCauseOmitsARecord(t *testing.T) {
	b := newFailureBatch(7, 5000, readValues(strings.Repeat("x", batchBytes), "a", "deleted", "unreadable", "b", "failing", "c"))

	var got []string
	for _, r := range built(t, b) {
		got = append(got, string(r.Value)+"/"+string(r.LastHeader(letterlog.HeaderOmitted)))
	}
	if want := []string{"/too-large", "a/", "/deleted", "/unreadable", "b/"}; !slices.Equal(got, want) {
		t.Errorf("dead letters = %q, want %q", got, want)
	}
	if want := (Written{Next: 5, Omitted: []Omitted{{0, TooLarge}, {2, Deleted}, {3, Unreadable}}}); !reflect.DeepEqual(b.written, want) {
		t.Errorf("written = %v, want %v", b.written, want)
	}

	if err := newFailureBatch(2, 5000, readValues("failing", "c")).build(t.Context()); !errors.Is(err, errInjected) {
		t.Errorf("build after a failed read = %v, want its error", err)
	}
}

// After accept-loss, a new record can fail at the offset of a lost one, under the same state ID.
func TestIdempotencyKeyChangesOnlyWithTheRecordsBatch(t *testing.T) {
	keyOf := func(stored Stored, copying bool) string {
		b := newFailureBatch(1, 1000, readOnly(stored))
		b.failures.Copy = copying
		return string(built(t, b)[0].LastHeader("id"))
	}

	lost := storedAs(0, record.Record{})
	compacted := storedAs(0, record.Record{Offset: 1})
	if key := keyOf(lost, true); key != keyOf(lost, false) || key != keyOf(compacted, true) {
		t.Errorf("key = %s, but %s without a copy and %s after compaction", key, keyOf(lost, false), keyOf(compacted, true))
	}

	laterTerm, laterTime := lost, lost
	laterTerm.Term++
	laterTime.BaseTimestamp++
	for _, successor := range []Stored{laterTerm, laterTime} {
		if key := keyOf(successor, false); key == keyOf(lost, false) {
			t.Errorf("the batch %+v has the key %s of the lost one", successor.Header, key)
		}
	}
}

func TestNoOmissionIsReportedWithoutCopying(t *testing.T) {
	b := newFailureBatch(3, 1000, readValues("deleted", "unreadable", strings.Repeat("x", 5000)))
	b.failures.Copy = false
	if built(t, b); !reflect.DeepEqual(b.written, Written{Next: 3}) {
		t.Errorf("written = %v, want three dead letters and no omission", b.written)
	}
}

// Offsets 0 and 2 are compacted away, and 3 has not failed.
func TestFailuresAreFoundAmongTheRecordsOfOneBatch(t *testing.T) {
	var records []record.Record
	for _, offset := range []batch.Offset{1, 3, 4, 5} {
		records = append(records, record.Record{Offset: offset, Value: fmt.Append(nil, offset)})
	}
	b := newFailureBatch(3, 5000, readOnly(storedAs(1, records...)))
	b.failures.Records = append(b.failures.Records, share.Failed{Range: share.Range{First: 4, Next: 5}, Count: 5, Cause: share.Exhausted})

	type letter struct{ offset, value, deliveries string }
	var got []letter
	for _, r := range built(t, b) {
		got = append(got, letter{
			offset:     string(r.LastHeader(letterlog.KafkaPrefix + "offset")),
			value:      string(r.Value),
			deliveries: string(r.LastHeader(letterlog.KafkaPrefix + "delivery.count")),
		})
	}

	want := []letter{
		{offset: "0", deliveries: "2"},
		{offset: "1", value: "1", deliveries: "2"},
		{offset: "2", deliveries: "2"},
		{offset: "4", value: "4", deliveries: "5"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("dead letters = %q, want %q", got, want)
	}
}

// A record that does not fit behind others begins the next batch, and keeps its copy.
func TestBatchOfFailuresEndsAtEachLimit(t *testing.T) {
	for name, c := range map[string]struct {
		limit, valueBytes, want int
	}{
		"max.message.bytes": {limit: 10_000, valueBytes: 3000, want: 3},
		"batch size":        {limit: 10 * batchBytes, valueBytes: batchBytes / 3, want: 2},
		"one large record":  {limit: 10 * batchBytes, valueBytes: batchBytes - 1000, want: 1},
		"tiny limit":        {limit: 0, valueBytes: 1, want: 1},
		"reads":             {limit: batchBytes, valueBytes: 1, want: readsPerWrite},
	} {
		values := slices.Repeat([]string{strings.Repeat("x", c.valueBytes)}, 100)
		b := newFailureBatch(100, c.limit, readValues(values...))
		if got := len(built(t, b)); got != c.want || !reflect.DeepEqual(b.written, Written{Next: batch.Offset(c.want)}) {
			t.Errorf("%s: %d dead letters and %+v, want %d complete ones", name, got, b.written, c.want)
		}
	}
}

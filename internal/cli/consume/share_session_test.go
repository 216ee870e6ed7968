package consume

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// sparseBatch encodes a batch of the offsets from base to base+4, which has records at the deltas.
func sparseBatch(base int64, deltas ...int32) []byte {
	b := kmsg.RecordBatch{FirstOffset: base, Magic: 2, LastOffsetDelta: 4, NumRecords: int32(len(deltas))}
	for _, delta := range deltas {
		r := kmsg.Record{OffsetDelta: delta}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}

	encoded := b.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[8:], uint32(len(encoded)-12))
	binary.BigEndian.PutUint32(encoded[17:], crc32.Checksum(encoded[21:], crc32.MakeTable(crc32.Castagnoli)))
	return encoded
}

// Kafka locks offsets without a record, and finishes those that a member calls gaps.
func TestOnlyDecodedOffsetsWithoutARecordAreGaps(t *testing.T) {
	first, second := sparseBatch(0, 0, 1, 3), sparseBatch(5, 1)
	corrupt := slices.Clone(second)
	corrupt[len(corrupt)-1] ^= 1

	type delivered struct{ offset, count int64 }
	fromFirst := []delivered{{offset: 1, count: 2}, {offset: 3, count: 1}}

	for name, c := range map[string]struct {
		second  []byte
		records []delivered
		gaps    []share.Range
		fails   bool
	}{
		"whole": {
			second:  second,
			records: slices.Concat(fromFirst, []delivered{{offset: 6, count: 1}}),
			gaps:    []share.Range{{First: 2, Next: 3}, {First: 4, Next: 6}, {First: 7, Next: 9}},
		},
		"truncated": {
			second:  second[:30],
			records: fromFirst,
			gaps:    []share.Range{{First: 2, Next: 3}, {First: 4, Next: 5}},
		},
		"corrupt": {second: corrupt, records: fromFirst, fails: true},
	} {
		records, gaps, err := acquired(sharePartition{}, &kmsg.ShareFetchResponseTopicPartition{
			Records: slices.Concat(first, c.second),
			AcquiredRecords: []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
				{FirstOffset: 1, LastOffset: 1, DeliveryCount: 2},
				{FirstOffset: 2, LastOffset: 8, DeliveryCount: 1},
			},
		})

		var got []delivered
		for _, d := range records {
			got = append(got, delivered{offset: d.Offset, count: int64(d.count)})
		}
		if !slices.Equal(got, c.records) || !slices.Equal(gaps, c.gaps) || (err != nil) != c.fails {
			t.Errorf("%s: records %v, gaps %v and error %v; want %v, %v and failure %t",
				name, got, gaps, err, c.records, c.gaps, c.fails)
		}
	}
}

func TestCorruptBatchNamesTheRecordsThatLoseAnAttempt(t *testing.T) {
	corrupt := sparseBatch(5, 1)
	corrupt[len(corrupt)-1] ^= 1
	_, _, err := acquired(sharePartition{}, &kmsg.ShareFetchResponseTopicPartition{
		Records: slices.Concat(sparseBatch(0, 0), corrupt),
		AcquiredRecords: []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
			{FirstOffset: 0, LastOffset: 0, DeliveryCount: 4},
			{FirstOffset: 2, LastOffset: 8, DeliveryCount: 2},
		},
	})
	if want := "from offset 5 to 8 unaccepted, after up to 2 deliveries"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error = %v, want one with %q", err, want)
	}
}

package deadletter

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

const (
	uncompressed int8 = iota
	gzip
	snappy
	lz4
	zstd
)

// largeBatch returns a batch for two records with a value, which are stored with a codec. It has room
// for 10,000 bytes, of which several dead letters may take 1,000.
func largeBatch(codec int8, value string) *failureBatch {
	stored := storedAs(0, record.Record{Value: []byte(value)}, record.Record{Offset: 1, Value: []byte(value)})
	stored.Attributes = int16(codec)

	b := newFailureBatch(2, 1000, readOnly(stored))
	b.room, b.roomMax = 10_000, 10_000
	return b
}

func noise(size int) string {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(b)
	return string(b)
}

func TestLargeDeadLetterIsAloneAndComplete(t *testing.T) {
	const producer = -1
	fits, fitsCompressed := noise(5000), strings.Repeat("x", 50_000)

	for name, c := range map[string]struct {
		source, topic, want int8
		value               string
	}{
		"uncompressed":                {uncompressed, producer, uncompressed, fits},
		"compression gains nothing":   {snappy, producer, snappy, fits},
		"record's codec":              {lz4, producer, lz4, fitsCompressed},
		"topic's codec":               {zstd, gzip, gzip, fits},
		"topic is uncompressed":       {zstd, uncompressed, uncompressed, fits},
		"topic's codec might not fit": {zstd, uncompressed, zstd, fitsCompressed},
	} {
		b := largeBatch(c.source, c.value)
		b.target.CompressionType = int(c.topic) + 1

		got := built(t, b)
		if len(got) != 1 || string(got[0].Value) != c.value || b.codec != c.want || b.written.Next != 1 || b.written.Omitted != nil {
			t.Errorf("%s: %d dead letters with the codec %d and %+v, want a complete one with %d", name, len(got), b.codec, b.written, c.want)
		}
	}
}

func TestLargeRecordIsOmittedOnlyIfNothingCanMakeRoom(t *testing.T) {
	b := largeBatch(gzip, noise(20_000))
	b.roomMax = 40_000
	if err := b.build(t.Context()); !errors.Is(err, errNeedsRoom) {
		t.Errorf("below the most room: error = %v, want %v", err, errNeedsRoom)
	}

	letter := built(t, largeBatch(gzip, noise(20_000)))[0]
	if got := string(letter.LastHeader(letterlog.HeaderOmitted)); got != "too-large" || letter.Value != nil {
		t.Errorf("with the most room: %s = %q and %d bytes, want too-large and none", letterlog.HeaderOmitted, got, len(letter.Value))
	}
}

func TestLargeRecordIsDecompressedOnceIfItsBatchTellsItsSize(t *testing.T) {
	value := noise(200_000)

	for name, c := range map[string]struct{ storedBytes, want int }{
		"as large as its batch":          {len(value), 1},
		"its producer compressed better": {1000, 2},
	} {
		passes := 0
		stored := storedAs(0, record.Record{Value: []byte(value)})
		stored.Attributes = int16(lz4)
		stored.Size = c.storedBytes
		each := stored.Each
		stored.Each = func(visit func(*record.Record)) error {
			passes++
			return each(visit)
		}

		b := &failureBatch{room: 2000}
		for err := errNeedsRoom; errors.Is(err, errNeedsRoom); err = b.build(t.Context()) {
			room := b.room
			b = newFailureBatch(1, 1000, readOnly(stored))
			b.room = room
		}
		if passes != c.want || len(b.data) < len(value) {
			t.Errorf("%s: %d passes yield %d bytes, want %d passes and the whole record", name, passes, len(b.data), c.want)
		}
	}
}

// The failed record is small in each case, and its batch is what takes the time.
func TestPauseGrowsWithTheDecompressedBatch(t *testing.T) {
	for size, want := range map[int]time.Duration{1 << 20: 0, 20 << 20: 10 * time.Second} {
		stored := storedAs(0, record.Record{}, record.Record{Offset: 1, Encoded: make([]byte, size)})
		b := newFailureBatch(1, 1000, readOnly(stored))

		if built(t, b); b.pause() != want {
			t.Errorf("after a batch of %d bytes: pause = %v, want %v", size, b.pause(), want)
		}
	}
}

func TestCommitTimeoutGrowsWithTheBatch(t *testing.T) {
	letters := destination{topic: metadata.ID{1}}

	for name, c := range map[string]struct {
		to    destination
		size  int
		codec int8
		want  time.Duration
	}{
		"usual":      {letters, batchBytes, uncompressed, 3 * time.Second},
		"large":      {letters, 8 << 20, uncompressed, 5 * time.Second},
		"compressed": {letters, 1000, zstd, 35 * time.Second},
		"conflicts":  {destination{}, 8 << 20, uncompressed, 3 * time.Second},
	} {
		data := make([]byte, c.size)
		batch.PutHeader(data, 1, 0)
		batch.SetCodec(data, c.codec)

		if got := c.to.commitTimeout(data); got != c.want {
			t.Errorf("%s: timeout = %v, want %v", name, got, c.want)
		}
	}
}

package deadletter

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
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
		version             metadata.Version
		source, topic, want int8
		value               string
	}{
		"uncompressed":                 {5, uncompressed, producer, uncompressed, fits},
		"compression gains nothing":    {5, snappy, producer, snappy, fits},
		"record's codec":               {5, lz4, producer, lz4, fitsCompressed},
		"topic's codec":                {5, zstd, gzip, gzip, fits},
		"topic is uncompressed":        {5, zstd, uncompressed, uncompressed, fits},
		"topic's codec might not fit":  {5, zstd, uncompressed, zstd, fitsCompressed},
		"receiver may be of version 4": {4, gzip, zstd, uncompressed, fits},
	} {
		b := largeBatch(c.source, c.value)
		b.version = c.version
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

	b = largeBatch(gzip, strings.Repeat("x", 50_000))
	b.version = metadata.Version4
	if err := b.build(t.Context()); !errors.Is(err, metadata.ErrNotFinalized) {
		t.Errorf("at cluster version 4: error = %v, want %v", err, metadata.ErrNotFinalized)
	}

	letter := built(t, largeBatch(gzip, noise(20_000)))[0]
	if got := string(letter.LastHeader(headerOmitted)); got != "too-large" || letter.Value != nil {
		t.Errorf("with the most room: %s = %q and %d bytes, want too-large and none", headerOmitted, got, len(letter.Value))
	}
}

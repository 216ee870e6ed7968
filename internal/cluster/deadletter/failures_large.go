package deadletter

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// A large dead letter is one that exceeds the limit of a batch of several. It gets a batch of its
// own, to which the topic's max.message.bytes does not apply. No limit would do: the record may have
// filled its own batch before the headers were added, and its producer may compress better than the
// broker.

// errNeedsRoom means that failureBatch.room has been raised for the first dead letter.
var errNeedsRoom = errors.New("the dead letter needs a larger buffer")

// raiseRoom raises room towards a size, and reports whether it has changed.
func (b *failureBatch) raiseRoom(size int) bool {
	before := b.room
	b.room = max(b.room, min(size, b.roomMax))
	return b.room > before
}

// pause returns Written.Pause. A node decompresses one large batch at a time, also for producers. So a
// write that keeps failing gets no more bytes per second than an ordinary one.
func (b *failureBatch) pause() time.Duration {
	return time.Duration(b.plainBytes/batchBytes) * time.Second
}

// addLarge makes the first waiting failure, with a copy of r, the only dead letter of an empty batch.
// Its uncompressed size is plainBytes.
func (b *failureBatch) addLarge(r *record.Record, plainBytes int) error {
	if plainBytes > record.WindowMax { // no node could decompress it
		b.add(&record.Record{}, TooLarge)
		return nil
	}

	encoding := b.largeEncoding(plainBytes)
	compressor, err := record.NewCompressor(encoding)
	if err != nil {
		return err
	}

	data := make([]byte, b.room)
	n, err := compressor.CompressRecord(data[batch.HeaderSize:], r.Key, r.Value, b.headers(r, ""))
	switch {
	case err == nil:
		b.data = data[:batch.HeaderSize+n]
		b.codec = int8(encoding.Codec)
		b.count = 1
		b.written.Next = r.Offset + 1
		b.waiting = nil
		return nil
	case !errors.Is(err, record.ErrNoRoom):
		return err
	case b.raiseRoom(batch.HeaderSize + record.CompressedBytesMax(plainBytes)):
		return errNeedsRoom
	default:
		// No setting could make room, so the record would wait forever, and all later ones behind it.
		b.add(&record.Record{}, TooLarge)
		return nil
	}
}

// largeEncoding returns how to compress a large dead letter. The record's own codec is the default,
// because its consumers can read that. It is also the only one that is known to make the record fit.
func (b *failureBatch) largeEncoding(plainBytes int) record.Encoding {
	codec := int(b.sourceCodec)
	if b.target.CompressionType != 0 && batch.HeaderSize+record.CompressedBytesMax(plainBytes) <= b.roomMax {
		codec = b.target.CompressionType - 1
	}

	levels := [...]int{0, b.target.GzipLevel, 0, b.target.LZ4Level, b.target.ZstdLevel}
	return record.Encoding{Codec: codec, Level: levels[codec]}
}

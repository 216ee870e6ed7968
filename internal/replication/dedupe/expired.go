package dedupe

import (
	"encoding/binary"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// MaxExpiredPerEntry is the most producers that one expire or evict entry may list (56 KiB).
const MaxExpiredPerEntry = 4096

// expiredBytes is the encoded size of an ExpiredProducer.
const expiredBytes = 8 + 2 + 4

// ExpiredProducer identifies a producer that an expire or evict entry removes, with the state that
// the leader saw when it proposed the entry.
type ExpiredProducer struct {
	ID           batch.ProducerID
	Epoch        batch.Epoch
	NextSequence batch.Sequence
}

// AppendExpired appends the payload of an expire or evict entry to dst and returns the result. The
// list must have 1 to MaxExpiredPerEntry producers. The encoding is big-endian, in list order: u32
// count, {id i64, epoch i16, next sequence i32}.
func AppendExpired(dst []byte, list []ExpiredProducer) []byte {
	if len(list) < 1 || len(list) > MaxExpiredPerEntry {
		invariant.Bug("expire entry with %d producers, must be 1 to %d", len(list), MaxExpiredPerEntry)
	}
	order := binary.BigEndian
	dst = order.AppendUint32(dst, uint32(len(list)))
	for _, f := range list {
		dst = order.AppendUint64(dst, uint64(f.ID))
		dst = order.AppendUint16(dst, uint16(f.Epoch))
		dst = order.AppendUint32(dst, uint32(f.NextSequence))
	}
	return dst
}

// ParseExpired decodes all of src as written by AppendExpired. It rejects an out-of-range count, a
// length that does not match the count, and negative fields. It does not retain src, and allocates
// in proportion to len(src) whatever the count says.
func ParseExpired(src []byte) ([]ExpiredProducer, error) {
	r := reader{what: "expired producers", src: src}
	if !r.has(4) {
		return nil, r.fail("truncated count")
	}
	n := r.u32()
	if n < 1 || n > MaxExpiredPerEntry || len(src)-r.at != int(n)*expiredBytes {
		return nil, r.fail("invalid count %d for %d bytes", n, len(src)-r.at)
	}
	list := make([]ExpiredProducer, n)
	for i := range list {
		f := ExpiredProducer{ID: batch.ProducerID(r.u64()), Epoch: batch.Epoch(r.u16()), NextSequence: batch.Sequence(r.u32())}
		if f.ID < 0 || f.Epoch < 0 || f.NextSequence < 0 {
			return nil, r.fail("negative field: producer %d epoch %d next sequence %d", f.ID, f.Epoch, f.NextSequence)
		}
		list[i] = f
	}
	return list, nil
}

package prefix

import (
	"crypto/sha256"
	"hash"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Digest returns the SHA-256 of the records at or above offset from, in the batches that end below
// limit. It covers each record's offset, timestamp, key, value and headers, and its batch's term
// and producer. It does not depend on files, blocks or compression, so replicas that have cleaned
// to the same target, tombstone floor and log start have the same digest. It decompresses one batch
// at a time, to at most 128 MiB; a batch that does not parse counts with its bytes.
func (s *Store) Digest(from, limit batch.Offset) ([sha256.Size]byte, error) {
	from = max(from, s.Manifest().Start)
	d, decompressor := digester{hash: sha256.New()}, record.NewDecompressor(record.WindowMax)
	err := s.EachBatch(from, limit, func(h batch.Header, data []byte) error {
		plain, err := decompressor.Decompress(h, data[batch.HeaderSize:])
		if err == nil {
			_, err = record.Check(plain, h)
		}
		if err != nil {
			d.bytes(data)
			return nil
		}
		for r := range record.All(plain, h) {
			if r.Offset >= from {
				d.record(h, r)
			}
		}
		return nil
	})
	return [sha256.Size]byte(d.hash.Sum(nil)), err
}

// digester hashes values in an unambiguous encoding.
type digester struct {
	hash    hash.Hash
	scratch []byte
}

func (d *digester) record(h batch.Header, r record.Record) {
	d.ints(int64(r.Offset), r.Timestamp, int64(h.Term), int64(h.ProducerID), int64(h.ProducerEpoch), int64(h.BaseSequence))
	d.bytes(r.Key)
	d.bytes(r.Value)
	for key, value := range r.Headers() {
		d.bytes(key)
		d.bytes(value)
	}
	d.ints(-2) // ends the headers
}

func (d *digester) bytes(b []byte) {
	if b == nil {
		d.ints(-1)
		return
	}
	d.ints(int64(len(b)))
	d.hash.Write(b)
}

func (d *digester) ints(values ...int64) {
	d.scratch = appendInts(d.scratch[:0], values...)
	d.hash.Write(d.scratch)
}

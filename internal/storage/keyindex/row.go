package keyindex

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Fingerprint identifies an idempotency key within a partition. Its bits must be uniformly
// distributed.
type Fingerprint [16]byte

// Row says that the record at Offset has the key Fingerprint.
type Row struct {
	Fingerprint Fingerprint
	Offset      batch.Offset
	// Checksum covers the record's key and value. Package keyrules defines it.
	Checksum uint32
}

// rowSize is the size of an encoded row.
const rowSize = 16 + 8 + 4

// encodedRow is a row as a run stores it.
type encodedRow [rowSize]byte

func (r *Row) encode() (e encodedRow) {
	*e.fingerprint() = r.Fingerprint
	be.PutUint64(e[16:], uint64(r.Offset))
	be.PutUint32(e[24:], r.Checksum)
	return e
}

func (e *encodedRow) fingerprint() *Fingerprint { return (*Fingerprint)(e[:]) }
func (e *encodedRow) offset() batch.Offset      { return batch.Offset(be.Uint64(e[16:])) }

func (e *encodedRow) decode() Row {
	return Row{Fingerprint: *e.fingerprint(), Offset: e.offset(), Checksum: be.Uint32(e[24:])}
}

func (f *Fingerprint) high() uint64 { return be.Uint64(f[:]) }
func (f *Fingerprint) low() uint64  { return be.Uint64(f[8:]) }

func (f *Fingerprint) compare(other *Fingerprint) int {
	if a, b := f.high(), other.high(); a != b {
		return cmp.Compare(a, b)
	}
	return cmp.Compare(f.low(), other.low())
}

// bucket returns the fingerprint's place among n equal ranges.
func (f *Fingerprint) bucket(n int) int {
	b, _ := bits.Mul64(f.high(), uint64(n))
	return int(b)
}

// sortRows returns the rows of all parts that are at or above floor in the order of fingerprints.
// Of rows with the same fingerprint it keeps the newest.
func sortRows(floor batch.Offset, parts ...[]Row) []Row {
	total := 0
	for _, rows := range parts {
		total += len(rows)
	}
	// Fingerprints are uniform, so a counting sort leaves only a few rows in each bucket to compare.
	buckets := total + 1
	places := make([]int32, buckets+1)
	for _, rows := range parts {
		for i := range rows {
			if rows[i].Offset >= floor {
				places[rows[i].Fingerprint.bucket(buckets)+1]++
			}
		}
	}
	for b := range buckets {
		places[b+1] += places[b]
	}
	sorted := make([]Row, places[buckets])
	for _, rows := range parts {
		for i := range rows {
			if rows[i].Offset >= floor {
				place := &places[rows[i].Fingerprint.bucket(buckets)]
				sorted[*place] = rows[i]
				*place++
			}
		}
	}
	start := int32(0)
	for _, end := range places[:buckets] {
		if end-start > 1 {
			slices.SortFunc(sorted[start:end], compareNewestFirst)
		}
		start = end
	}
	return slices.CompactFunc(sorted, func(a, b Row) bool { return a.Fingerprint == b.Fingerprint })
}

func compareNewestFirst(a, b Row) int {
	if c := a.Fingerprint.compare(&b.Fingerprint); c != 0 {
		return c
	}
	return cmp.Compare(b.Offset, a.Offset)
}

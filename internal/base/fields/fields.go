// Package fields decodes the fields of stored records and of messages between nodes.
package fields

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kbin"
)

// Reader reads big-endian fields from the front of Src. After a missing or invalid field it has no
// bytes left and returns zero values, so its caller checks only once, with Ok or Done. Returned
// slices alias the input.
type Reader struct{ kbin.Reader }

// NewReader returns a Reader of b.
func NewReader(b []byte) *Reader { return &Reader{kbin.Reader{Src: b}} }

// Done reports whether all fields were valid and no bytes remain.
func (r *Reader) Done() bool { return r.Ok() && len(r.Src) == 0 }

// Require makes the input invalid unless a condition holds. It returns the condition.
func (r *Reader) Require(holds bool) bool {
	if !holds {
		r.Span(-1) // kbin has no other way to fail a Reader
	}
	return holds
}

// Uint8 reads a byte.
func (r *Reader) Uint8() uint8 { return uint8(r.Int8()) }

// Uint64 reads a u64.
func (r *Reader) Uint64() uint64 { return uint64(r.Int64()) }

// Fill reads len(dst) bytes into dst.
func (r *Reader) Fill(dst []byte) { copy(dst, r.Span(len(dst))) }

// Natural reads an int64 that must not be negative.
func (r *Reader) Natural() int64 {
	n := r.Int64()
	if !r.Require(n >= 0) {
		return 0
	}
	return n
}

// Enum reads a byte that must be from low to high. It returns low for an invalid one.
func (r *Reader) Enum(low, high int) int {
	n := int(r.Uint8())
	if !r.Require(n >= low && n <= high) {
		return low
	}
	return n
}

// Flag reads a byte that must be 0 or 1.
func (r *Reader) Flag() bool { return r.Enum(0, 1) == 1 }

// Count reads the u32 length of a list whose elements have at least elementBytes each. The remaining
// bytes must be able to hold them, so the result may size an allocation.
func (r *Reader) Count(elementBytes int) int {
	n := r.Uint32()
	if !r.Require(uint64(n)*uint64(elementBytes) <= uint64(len(r.Src))) {
		return 0
	}
	return int(n)
}

// Length is Count for a list of up to limit elements, which have at least one byte each.
func (r *Reader) Length(limit int) int {
	n := r.Count(1)
	if !r.Require(n <= limit) {
		return 0
	}
	return n
}

// Text reverses kbin.AppendBytes for up to limit bytes.
func (r *Reader) Text(limit int) string { return string(r.Span(r.Length(limit))) }

// Number reads an unsigned varint of up to limit, which must not be negative.
func (r *Reader) Number(limit int64) int64 {
	n, size := binary.Uvarint(r.Src)
	if !r.Require(size > 0 && n <= uint64(limit)) {
		return 0
	}
	r.Src = r.Src[size:]
	return int64(n)
}

// VarLength is Length for an unsigned varint.
func (r *Reader) VarLength(limit int) int { return int(r.Number(int64(min(limit, len(r.Src))))) }

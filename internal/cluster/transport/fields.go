package transport

import "encoding/binary"

// fields decodes big-endian fields from the front of a head. After the first failure it is bad and
// returns zero values, so callers check once at the end.
type fields struct {
	src []byte
	bad bool
}

func (f *fields) span(n int) []byte {
	if n < 0 || n > len(f.src) {
		f.src, f.bad = nil, true
		return nil
	}
	b := f.src[:n:n]
	f.src = f.src[n:]
	return b
}

func (f *fields) u8() uint8 {
	b := f.span(1)
	if b == nil {
		return 0
	}
	return b[0]
}

func (f *fields) u16() uint16 {
	b := f.span(2)
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint16(b)
}

func (f *fields) u32() uint32 {
	b := f.span(4)
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint32(b)
}

func (f *fields) u64() uint64 {
	b := f.span(8)
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

func (f *fields) id() (id [16]byte) {
	copy(id[:], f.span(16))
	return id
}

// count reads an element count. It fails if the head cannot hold that many elements of size bytes.
func (f *fields) count(size int) int {
	n := f.u32()
	if uint64(n)*uint64(size) > uint64(len(f.src)) {
		f.src, f.bad = nil, true
		return 0
	}
	return int(n)
}

// done reports whether all fields were present and no bytes remain.
func (f *fields) done() bool { return !f.bad && len(f.src) == 0 }

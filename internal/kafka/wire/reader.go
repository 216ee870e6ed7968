package wire

import "encoding/binary"

// reader decodes fields from the front of a buffer. After the first failure it is bad and returns
// zero values, so callers check once at the end. It never allocates; returned slices alias the
// buffer.
type reader struct {
	src []byte
	bad bool
}

func (r *reader) fail() {
	r.src, r.bad = nil, true
}

// span reads n bytes. The result's capacity is capped, so appending to it cannot overwrite the
// buffer.
func (r *reader) span(n int) []byte {
	if n < 0 || n > len(r.src) {
		r.fail()
		return nil
	}
	b := r.src[:n:n]
	r.src = r.src[n:]
	return b
}

func (r *reader) int16() int16 {
	b := r.span(2)
	if b == nil {
		return 0
	}
	return int16(binary.BigEndian.Uint16(b))
}

func (r *reader) int32() int32 {
	b := r.span(4)
	if b == nil {
		return 0
	}
	return int32(binary.BigEndian.Uint32(b))
}

func (r *reader) uuid() (id [16]byte) {
	copy(id[:], r.span(16))
	return id
}

// uvarint reads an unsigned varint of at most 32 bits and 5 bytes.
func (r *reader) uvarint() uint32 {
	v, n := binary.Uvarint(r.src)
	if n <= 0 || n > 5 || v > 1<<32-1 {
		r.fail()
		return 0
	}
	r.src = r.src[n:]
	return uint32(v)
}

// compactLength reads a compact length, encoded as a uvarint of length + 1. Null is -1.
func (r *reader) compactLength() int {
	return int(int64(r.uvarint()) - 1)
}

// nullableString reads a string, or nil for null. A length below -1 is invalid.
func (r *reader) nullableString(flexible bool) []byte {
	n := 0
	if flexible {
		n = r.compactLength()
	} else {
		n = int(r.int16())
	}
	if n == -1 {
		return nil
	}
	return r.span(n)
}

// string reads a non-null string.
func (r *reader) string(flexible bool) []byte {
	b := r.nullableString(flexible)
	if b == nil {
		r.fail()
	}
	return b
}

// nullableBytes reads a bytes field, or nil for null.
func (r *reader) nullableBytes(flexible bool) []byte {
	n := 0
	if flexible {
		n = r.compactLength()
	} else {
		n = int(r.int32())
	}
	if n == -1 {
		return nil
	}
	return r.span(n)
}

// arrayLength reads the length of a non-null array. It fails if the buffer cannot hold that many
// elements of elementMin bytes.
func (r *reader) arrayLength(flexible bool, elementMin int) int {
	n := r.nullableArrayLength(flexible, elementMin)
	if n < 0 {
		r.fail()
	}
	return max(n, 0)
}

// nullableArrayLength is like arrayLength but returns -1 for null.
func (r *reader) nullableArrayLength(flexible bool, elementMin int) int {
	n := 0
	if flexible {
		n = r.compactLength()
	} else {
		n = int(r.int32())
	}
	if n < -1 || n > len(r.src)/elementMin {
		r.fail()
		return 0
	}
	return n
}

// skipTags skips the tagged fields at the end of a flexible struct.
func (r *reader) skipTags(flexible bool) {
	if !flexible {
		return
	}
	for n := r.uvarint(); n > 0 && !r.bad; n-- {
		r.uvarint()
		r.span(int(r.uvarint()))
	}
}

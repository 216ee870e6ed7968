package history

import (
	"cmp"
	"encoding/binary"
	"fmt"
)

// MinPayloadSize is the size in bytes of the smallest payload that AppendPayload creates.
const MinPayloadSize = 12

// Value identifies one record. No value is sent twice, except in a retry of the same batch.
type Value struct {
	Producer int32
	Number   int64 // >= 0, increasing in send order
}

// String formats the value for messages.
func (v Value) String() string { return fmt.Sprintf("producer %d number %d", v.Producer, v.Number) }

func (v Value) compare(w Value) int {
	return cmp.Or(cmp.Compare(v.Producer, w.Producer), cmp.Compare(v.Number, w.Number))
}

// AppendPayload appends a payload of size bytes, at least MinPayloadSize, that encodes v. The
// padding is derived from v, so ParsePayload detects a change in any byte.
func AppendPayload(dst []byte, v Value, size int) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(v.Producer))
	dst = binary.BigEndian.AppendUint64(dst, uint64(v.Number))
	f := newFiller(v)
	for i := MinPayloadSize; i < size; i++ {
		dst = append(dst, f.next())
	}
	return dst
}

// ParsePayload returns the value in a payload from AppendPayload, or an error if it is corrupt.
func ParsePayload(b []byte) (Value, error) {
	if len(b) < MinPayloadSize {
		return Value{}, fmt.Errorf("payload has %d bytes, want at least %d", len(b), MinPayloadSize)
	}
	v := Value{Producer: int32(binary.BigEndian.Uint32(b)), Number: int64(binary.BigEndian.Uint64(b[4:]))}
	f := newFiller(v)
	for i, c := range b[MinPayloadSize:] {
		if want := f.next(); c != want {
			return v, fmt.Errorf("corrupt payload of %v: byte %d is %#02x, want %#02x", v, MinPayloadSize+i, c, want)
		}
	}
	return v, nil
}

// filler generates padding with a linear congruential sequence seeded by the value.
type filler struct{ state uint64 }

func newFiller(v Value) filler {
	return filler{state: uint64(v.Number)*0x9E3779B97F4A7C15 ^ uint64(uint32(v.Producer))<<17}
}

func (f *filler) next() byte {
	f.state = f.state*6364136223846793005 + 1442695040888963407
	return byte(f.state >> 56)
}

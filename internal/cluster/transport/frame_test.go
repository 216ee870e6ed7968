package transport

import (
	"bytes"
	"testing"
)

// Every bit flip is detected, including in the payload, which may be an entry that is stored as is.
func TestEachBitOfAFrameIsChecked(t *testing.T) {
	whole := appendFrame(nil, kindNotify, []byte{7}, []byte("payments"))
	read := func(b []byte) (frame, error) {
		in := newFrameReader(bytes.NewReader(b), kib)
		in.expect = 1<<kindEnd - 1
		return in.next()
	}
	if f, err := read(whole); err != nil || f.kind != kindNotify || string(f.payload) != "payments" || !bytes.Equal(f.head, []byte{7}) {
		t.Fatalf("read %+v, %v", f, err)
	}
	for bit := range 8 * len(whole) {
		b := bytes.Clone(whole)
		b[bit/8] ^= 1 << (bit % 8)
		if f, err := read(b); err == nil {
			t.Errorf("flip of bit %d was not detected: %+v", bit, f)
		}
	}
}

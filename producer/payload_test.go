package producer

import "testing"

func TestReusedPayloadFitsItsRecord(t *testing.T) {
	for size := 0; size < 2*payloadBytesMax; size += 1 + size/64 {
		p := newPayload(size)
		if room := cap(p.bytes); room < size || room > max(size+size/4, payloadBytesMin) {
			t.Errorf("a payload for %d bytes has room for %d", size, room)
		}
		p.free()
	}
}

package batch

import (
	"bytes"
	"testing"
)

// A batch built by the broker passes CheckProduce.
func TestPutHeader(t *testing.T) {
	for _, count := range []int32{1, 3} {
		b := bytes.Repeat([]byte{0x55}, HeaderSize+30)
		h := PutHeader(b, count, 1234)
		checked, fault := CheckProduce(b)
		if fault != 0 || checked != h || h.Count != count || h.ProducerID != -1 || h.BaseTimestamp != 1234 || h.MaxTimestamp != 1234 {
			t.Errorf("%d records: %+v, checked as %+v, %v", count, h, checked, fault)
		}
	}
}

func TestPutHeaderWithoutRecordsPanics(t *testing.T) {
	for size, count := range map[int]int32{HeaderSize: 1, HeaderSize + 30: 0} {
		func() {
			defer func() { _ = recover() }()
			PutHeader(make([]byte, size), count, 0)
			t.Errorf("PutHeader with %d records in %d bytes did not panic", count, size)
		}()
	}
}

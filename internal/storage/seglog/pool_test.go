package seglog

import (
	"bytes"
	"math"
	"runtime"
	"testing"
	"unsafe"

	"github.com/oncemq/oncemq/internal/sys/offheap"
)

// collectUnusedBuffers runs the garbage collector until it has unmapped a buffer that was given back.
// That buffer is larger than those of all tests together.
func collectUnusedBuffers(t *testing.T) {
	t.Helper()
	const size = 1 << 30
	b := takeBlockBuffer(size)
	if mapped := offheap.BufferBytes(); b == nil || mapped < size {
		t.Fatalf("%d bytes are mapped with a buffer of %d", mapped, size)
	}

	b.giveBack()
	for offheap.BufferBytes() >= size {
		runtime.GC()
	}
}

func TestOnlyUnusedBuffersAreUnmapped(t *testing.T) {
	f, want := newBufferedFile(t), bytes.Repeat([]byte("payment "), offheap.MappedBytesMin/8)
	_, err := f.renew(0, len(want))
	must(t, err)
	must(t, f.WriteVAt([][]byte{want}, 0))
	if start, end := f.bounds(); end-start != int64(len(want)) {
		t.Fatalf("the buffer has %d bytes, want %d", end-start, len(want))
	}

	// Cleanups run in no particular order, so the first round could end before a wrong one.
	collectUnusedBuffers(t)
	collectUnusedBuffers(t)

	got := make([]byte, len(want))
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the buffered bytes have changed: %v", err)
	}
}

func TestAppendsGoToFileWithoutMemoryForBuffer(t *testing.T) {
	f := newBufferedFile(t)
	f.reserved = math.MaxInt64 // the disk would reject the size first
	if ok, err := f.renew(0, 1<<60); ok || err != nil {
		t.Fatalf("renew = %t, %v; want no buffer and no error", ok, err)
	}

	must(t, f.WriteVAt([][]byte{[]byte("payment")}, 0))
	if size, err := f.File.Size(); size != 7 || err != nil {
		t.Errorf("the file has %d bytes, want 7: %v", size, err)
	}
}

func TestStagingBuffersAreAligned(t *testing.T) {
	d := NewDirect(DirectConfig{MemoryBytes: stagingBytesMax})
	for size := int64(1); size <= 2*stagingBytesMax; size *= 2 {
		b := d.takeBuffer(size)
		if address := uintptr(unsafe.Pointer(&b.bytes[0])); address%blockBytes != 0 || len(b.bytes)%blockBytes != 0 {
			t.Errorf("the buffer for %d bytes has %d at address %#x", size, len(b.bytes), address)
		}
		d.returnBuffer(b)
	}
}

package offheap

import (
	"bytes"
	"math"
	"runtime"
	"testing"
)

func TestArrayIsZeroedAndKeepsItsStartWhenShrunk(t *testing.T) {
	for _, n := range []int{3, MappedBytesMin - 1, MappedBytesMin, 1<<20 + 1} {
		a, err := New(n)
		if err != nil || !bytes.Equal(a.Bytes, make([]byte, n)) {
			t.Fatalf("New(%d) = %d bytes, %v; want zeros", n, len(a.Bytes), err)
		}
		want := bytes.Repeat([]byte{7}, n)
		copy(a.Bytes, want)
		if a.Shrink(n / 3); !bytes.Equal(a.Bytes, want[:n/3]) {
			t.Errorf("Shrink(%d) changed the content", n/3)
		}
		a.Free()
		if a.Free(); MappedBytes() != 0 {
			t.Errorf("%d bytes are mapped after Free", MappedBytes())
		}
	}
}

func TestLargeArrayIsNotOnTheHeap(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	a, err := New(64 << 20)
	defer a.Free()
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; err != nil || grown > 1<<20 || MappedBytes() != 64<<20 {
		t.Fatalf("New = %v, and allocated %d bytes on the heap", err, grown)
	}
	if _, err := New(math.MaxInt); err == nil {
		t.Fatal("New succeeds for more than the address space")
	}
}

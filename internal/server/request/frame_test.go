package request

import "testing"

func TestFrameClasses(t *testing.T) {
	for _, x := range [][2]int{
		{0, 4160}, {1, 4160}, {4160, 4160}, {4161, 8320}, {64 << 10, 65 << 10}, {65 << 10, 65 << 10}, {65<<10 + 1, 130 << 10},
		{1<<20 + 12 + 200, 1<<20 + 1<<14}, {100 << 20, 1<<27 + 1<<21}, {1<<27 + 1<<21, 1<<27 + 1<<21}, {1<<27 + 1<<21 + 1, 1<<27 + 1<<21 + 1},
	} {
		var p FramePool
		f := p.Get(x[0])
		if len(f.Buf) != x[1] {
			t.Errorf("Get(%d) returned %d bytes, want %d", x[0], len(f.Buf), x[1])
		}
		f.Release()
	}
}

func TestFrameReferences(t *testing.T) {
	var p FramePool
	f := p.Get(5000)
	f.Retain()
	f.Release()
	if f.refs.Load() != 1 {
		t.Errorf("references = %d, want 1", f.refs.Load())
	}
	f.Release()
	defer func() {
		if recover() == nil {
			t.Error("extra Release did not panic")
		}
	}()
	f.Release()
}

package relay

import "testing"

func TestChunksOutOfOrderAreRejected(t *testing.T) {
	t.Parallel()
	var r Relay
	r.Init(Config{})
	for i, step := range []struct {
		offset, size int
		chunk, want  string
		fails        bool
	}{
		{offset: 2, size: 4, chunk: "cd", fails: true},
		{offset: 0, size: 4, chunk: "ab"},
		{offset: 0, size: 3, chunk: "x"}, // the sender starts over
		{offset: 1, size: 3, chunk: "yz", want: "xyz"},
		{offset: 3, size: 4, chunk: "d", fails: true},
		{offset: 0, size: 1, chunk: "ab", fails: true},
	} {
		got, err := r.addChunk(1, step.offset, step.size, []byte(step.chunk))
		if string(got) != step.want || (err != nil) != step.fails {
			t.Errorf("step %d: %q, %v", i, got, err)
		}
	}
}

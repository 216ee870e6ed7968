package raftgroup

import "testing"

func TestUnwantedReadsDoNotPileUp(t *testing.T) {
	var r readRounds
	const wanted = 10
	for i := range 10_000 {
		r.add(read{wanted: func() bool { return i < wanted }})
	}
	kept := 0
	for _, w := range r.waiting {
		if w.wanted() {
			kept++
		}
	}
	if kept != wanted || cap(r.waiting) > 8*wanted {
		t.Errorf("%d wanted requests in a slice of %d, want %d in a few times as many", kept, cap(r.waiting), wanted)
	}
}

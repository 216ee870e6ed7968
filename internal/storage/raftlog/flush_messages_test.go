package raftlog

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A flush that has skipped any part of its messages panics before its responses, whether they come
// from a WAL frame or follow a sync.
func TestIncompleteFlushIsNeverAcknowledged(t *testing.T) {
	for name, skip := range map[string]func(*Writer){
		"all messages":   func(w *Writer) { w.entries, w.responses = nil, nil },
		"the last entry": func(w *Writer) { w.entries = w.entries[:1] },
		"the write":      func(w *Writer) { w.appended = len(w.entries) },
		"a response":     func(w *Writer) { w.responses = nil },
		"a later message": func(w *Writer) {
			w.flushing = append(w.flushing, &pb.Message{Snapshot: &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: new(uint64(99))}}})
			w.unpacked++
		},
	} {
		for _, size := range []int{10, 3000} {
			n := startedWALNode(t, 1, 1<<20)
			g := n.groups[0]
			g.add(size, size)
			g.w.takePending(1)
			g.w.unpackMessages()
			skip(g.w)

			wantPanic(t, name, n.settle)
			if g.acked() {
				t.Errorf("a flush of %d bytes without %s is acknowledged", 2*size, name)
			}
		}
	}
}

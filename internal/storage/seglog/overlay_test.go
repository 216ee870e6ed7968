package seglog

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestOverlayReadsLikeRestoredSegment(t *testing.T) {
	t.Parallel()
	rng, name := rand.New(rand.NewPCG(1, 1)), SegmentPath(".", 2)
	for range 200 {
		stored := memfs.New()
		file, err := stored.Create(name)
		if err == nil {
			_, err = file.WriteAt(bytes.Repeat([]byte{9}, rng.IntN(40)), 0)
		}
		var runs []StoredRun
		for i := range 1 + rng.IntN(3) {
			runs = append(runs, StoredRun{rng.Int64N(50), bytes.Repeat([]byte{byte(1 + i)}, 1+rng.IntN(10))})
		}
		restored := stored.KillClone()
		if err != nil || Restore(restored, name, runs) != nil {
			t.Fatal("cannot write the segment")
		}
		off, length := rng.Int64N(70), 1+rng.IntN(30)
		read := func(fsys vfs.FS) (data string, short bool, size int64) {
			file, _ := fsys.Open(name)
			b := bytes.Repeat([]byte{0xff}, length)
			n, err := file.ReadAt(b, off)
			size, _ = file.Size()
			return string(b[:n]), err != nil, size
		}
		got, gotShort, gotSize := read(Overlay(stored, map[raftid.Index][]StoredRun{2: runs}))
		if want, short, size := read(restored); got != want || gotShort != short || gotSize != size {
			t.Fatalf("runs %v, %d bytes at %d: read %q, %t of %d, want %q, %t of %d", runs, length, off, got, gotShort, gotSize, want, short, size)
		}
	}
}

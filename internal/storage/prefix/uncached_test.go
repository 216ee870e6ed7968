package prefix

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The test uses a real file, because only that rejects a misaligned direct write.
func TestUncachedWritesKeepEveryByte(t *testing.T) {
	content := make([]byte, 3*chunkBytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // cannot fail
	for _, c := range []struct{ start, end, part int }{
		{0, 2 * chunkBytes, chunkBytes / 4},
		{1, 3*chunkBytes + 1, 3 * chunkBytes},
		{chunkBytes - 1, 2*chunkBytes + vfs.DirectAlignment, 70_001},
		{100, 200, 7},
	} {
		path := filepath.Join(t.TempDir(), "file")
		file, err := vfs.OS().Create(path)
		check(t, err)
		check(t, file.WriteVAt([][]byte{content[:c.start]}, 0))
		w := newUncachedWriter(file, int64(c.start))
		for at := c.start; at < c.end; at += c.part {
			check(t, w.write([][]byte{content[at : at+1], nil, content[at+1 : min(at+c.part, c.end)]}))
		}
		check(t, errors.Join(w.flush(), file.Close()))
		got, err := readFile(vfs.OS(), path)
		if err != nil || !bytes.Equal(got, content[:c.end]) {
			t.Errorf("%+v: file differs, and has %d bytes: %v", c, len(got), err)
		}
	}
}

func TestLargeFileFailsAtEveryWrite(t *testing.T) {
	batches := [][]byte{newBatch(0, 1, chunkBytes+100, 1), newBatch(1, 1, 2*chunkBytes, 1), newBatch(2, 1, 100, 1)}
	for n := 0; ; n++ {
		disk, full := vfstest.NewDisk(t, testDir), errfs.Fail(syscall.ENOSPC)
		s := open(t, configOn(t, disk, errfs.Wrap(disk, errfs.PathSuffix(fileSuffix+temporarySuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(n, full))))))
		err := replace(s, nil, 3, batches)
		if err == nil {
			if wantBases(t, s, 0, 1, 2); n < 4 {
				t.Errorf("only %d writes failed, want also the three chunks", n)
			}
			return
		}
		wantError(t, err, syscall.ENOSPC)
		wantOnlyListed(t, disk, s)
	}
}

package prefix

import "github.com/oncemq/oncemq/internal/storage/vfs"

// chunkBytes is the size of a write that bypasses the page cache.
const chunkBytes = 1 << 20

// uncachedWriter appends to a file in aligned chunks that bypass the page cache. Filling the cache
// would take a quarter of a pass's CPU time, and evict the recent records that consumers read.
type uncachedWriter struct {
	file     vfs.File
	position int64  // of chunk
	chunk    []byte // not written yet
}

func newUncachedWriter(file vfs.File, position int64) *uncachedWriter {
	return &uncachedWriter{file: file, position: position, chunk: vfs.AlignedBuffer(chunkBytes)[:0]}
}

// write appends the concatenation of parts.
func (u *uncachedWriter) write(parts [][]byte) error {
	for _, p := range parts {
		for len(p) > 0 {
			room := chunkBytes - int(u.position%chunkBytes) - len(u.chunk)
			n := min(room, len(p))
			u.chunk, p = append(u.chunk, p[:n]...), p[n:]
			if n < room {
				break
			}
			if err := u.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush writes the chunk. The first and the last may be unaligned, and then go through the cache.
func (u *uncachedWriter) flush() error {
	if len(u.chunk) == chunkBytes {
		u.file.BypassCache()
	}
	_, err := u.file.WriteAt(u.chunk, u.position)
	u.position, u.chunk = u.position+int64(len(u.chunk)), u.chunk[:0]
	return err
}

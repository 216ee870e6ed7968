package prefix

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// output is a file that is being written under a temporary name.
type output struct {
	store  *Store
	path   string
	file   vfs.File // nil once closed
	size   int64
	synced int64
	hash   hash.Hash
	// uncached, if set, takes all further writes.
	uncached *uncachedWriter
}

// nextTemporary returns a path that this Store has not used yet. The caller holds changeMu.
func (s *Store) nextTemporary() string {
	s.temporaries++
	return s.cfg.path(fmt.Sprintf("%d%s%s", s.temporaries, fileSuffix, temporarySuffix))
}

// createTemporary creates an empty output. The caller holds changeMu.
func (s *Store) createTemporary() (*output, error) {
	for {
		path := s.nextTemporary()
		file, err := s.cfg.FS.Create(path)
		if err == nil {
			return &output{store: s, path: path, file: file, hash: sha256.New()}, nil
		}
		if !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
}

func (s *Store) lockAndCreate() (out *output, err error) {
	err = s.change(func() error {
		out, err = s.createTemporary()
		return err
	})
	return out, err
}

// write appends the concatenation of parts. After an error the output must be discarded.
func (o *output) write(parts ...[]byte) error {
	if o.file == nil {
		return fs.ErrClosed
	}
	var err error
	if o.uncached != nil {
		err = o.uncached.write(parts)
	} else {
		err = o.file.WriteVAt(parts, o.size)
	}
	if err != nil {
		return err
	}
	for _, p := range parts {
		o.hash.Write(p)
		o.size += int64(len(p))
	}

	// The syncs of produce requests on the same disk wait behind each sync of this file.
	if o.size-o.synced < o.store.cfg.Pacer.BackgroundStep() {
		return nil
	}
	return o.sync()
}

// sync makes the content durable. A full disk is no failed fsync, because a retry writes a new
// file.
func (o *output) sync() error {
	err := o.file.SyncData()
	if err != nil && !vfs.IsDiskFull(err) {
		return fmt.Errorf("%w: %w", vfs.ErrSync, err)
	}
	o.synced = o.size
	return err
}

func (o *output) syncAndClose() error {
	if o.file == nil {
		return fs.ErrClosed
	}
	if o.uncached != nil {
		if err := o.uncached.flush(); err != nil {
			return err
		}
	}
	err := errors.Join(o.sync(), o.file.Close())
	o.file = nil
	return err
}

func (o *output) sum() [sha256.Size]byte { return [sha256.Size]byte(o.hash.Sum(nil)) }

// keep makes the output durable as file f and holds it. It then calls held with changeMu held.
// Renaming over an equal file changes no byte.
func (o *output) keep(f File, held func()) error {
	s := o.store
	if err := o.syncAndClose(); err != nil {
		return err
	}
	return s.change(func() error {
		if err := s.putBack(func(other File) bool { return other == f }); err != nil {
			return err
		}
		if err := s.cfg.FS.Rename(o.path, s.cfg.path(f.Name())); err != nil {
			return err
		}
		o.path = ""
		s.unremoved = slices.DeleteFunc(s.unremoved, func(path string) bool { return path == s.cfg.path(f.Name()) })
		if err := s.syncDir(); err != nil {
			return err
		}
		s.hold([]File{f})
		held()
		return nil
	})
}

// discard closes and removes the output, unless it was kept. The caller holds changeMu.
func (o *output) discard() {
	if o.file != nil {
		_ = o.file.Close() // the content is not needed
		o.file = nil
	}
	if o.path != "" {
		o.store.remove(o.path)
		o.path = ""
	}
}

// abort is discard for a caller that does not hold changeMu. cause is the error that ended the
// output, or nil.
func (o *output) abort(cause error) {
	s := o.store
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	if s.failed == nil && errors.Is(cause, vfs.ErrSync) {
		s.failed = cause
	}
	o.discard()
}

// chunkBytes is the size of a write that bypasses the page cache.
const chunkBytes = pacing.StepBytes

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

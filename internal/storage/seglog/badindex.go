package seglog

import (
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// An index is derived from its segment, so an index file on which the disk fails must not keep a log
// from opening. Open replaces it with a new file. A file with a corrupt inode cannot even be removed,
// so its index is then held in memory, and every Open scans that segment again.

// IsIndexName reports whether a name or path is that of an index file.
func IsIndexName(name string) bool { return strings.HasSuffix(name, indexSuffix) }

// withNewIndexes runs a step of Open, and repeats it whenever it has failed on an index file.
func (r *recovery) withNewIndexes(step func() error) error {
	for {
		err := step()
		fault := vfs.AsFault(err)
		k := slices.IndexFunc(r.segments, func(s *segment) bool {
			return fault != nil && fault.Path == segmentName(r.cfg.Dir, s.first, indexSuffix)
		})
		if k < 0 {
			return err
		}
		r.discardIndex(r.segments[k])
	}
}

// discardUnreadableIndexes calls discardIndex for the index files that the disk could not open or read.
func (r *recovery) discardUnreadableIndexes() error {
	for _, s := range r.segments {
		if s.indexUnreadable {
			r.discardIndex(s)
		}
	}
	return nil
}

// discardIndex gives up the index file of a segment, so that repairIndexes writes the index again.
func (r *recovery) discardIndex(s *segment) {
	if s.idx != nil {
		_ = s.idx.Close() // its content is given up
	}
	s.idx = nil
	s.unindexed = 0
	r.invalidIndex[s.first] = true
	if s == r.segments[len(r.segments)-1] {
		r.indexLags = false
	}

	// If the replacement has failed too, a third file would do no better.
	name := segmentName(r.cfg.Dir, s.first, indexSuffix)
	err := r.cfg.FS.Remove(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || slices.Contains(r.discardedIndexes, s.first) {
		s.idx = &memoryIndex{}
		r.report.UnwrittenIndexes = append(r.report.UnwrittenIndexes, name)
	}
	r.discardedIndexes = append(r.discardedIndexes, s.first)
}

// remove is removeSegment, but leaves an index file that Open could not remove either. That file must
// not keep retention from removing the later segments.
func (s *segment) remove(cfg Config) error {
	err := removeSegment(cfg, s.first)
	_, inMemory := s.idx.(*memoryIndex)
	if fault := vfs.AsFault(err); inMemory && fault != nil && IsIndexName(fault.Path) {
		return cfg.syncDir()
	}
	return err
}

// removeUnread removes a file that nothing reads, such as an index without its segment. The file may
// stay if the disk fails on it.
func removeUnread(fsys vfs.FS, name string) error {
	if err := fsys.Remove(name); !errors.Is(err, fs.ErrNotExist) && !vfs.IsUnreadable(err) {
		return err
	}
	return nil
}

// memoryIndex stands in for an index file. It has only the methods that a log calls on an index.
type memoryIndex struct {
	vfs.File

	mu      sync.RWMutex
	content []byte
}

func (m *memoryIndex) ReadAt(p []byte, off int64) (int, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	n := copy(p, m.content[min(off, int64(len(m.content))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (m *memoryIndex) WriteAt(p []byte, off int64) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.extendTo(off + int64(len(p)))
	return copy(m.content[off:], p), nil
}

func (m *memoryIndex) Truncate(size int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.extendTo(size)
	m.content = m.content[:size]
	return nil
}

// extendTo appends zeros if the content is shorter than size. The caller must hold mu.
func (m *memoryIndex) extendTo(size int64) {
	m.content = append(m.content, make([]byte, max(size-int64(len(m.content)), 0))...)
}

func (m *memoryIndex) Size() (int64, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return int64(len(m.content)), nil
}

func (*memoryIndex) SyncData() error        { return nil }
func (*memoryIndex) DropCache(int64, int64) {}
func (*memoryIndex) Close() error           { return nil }

package prefix

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// ManifestName is the name of the manifest in a partition's directory.
	ManifestName = "prefix.manifest"

	receivedName    = ManifestName + ".arrived"
	fileSuffix      = ".prefix"
	runSuffix       = ".keys"
	temporarySuffix = ".tmp"
)

// ErrSuperseded means that an install or a cut has replaced, or is replacing, the prefix that a
// change was meant for.
var ErrSuperseded = errors.New("compacted prefix was replaced by a snapshot or cut")

// OwnsFile reports whether a name in a partition's directory belongs to this package.
func OwnsFile(name string) bool {
	name = strings.TrimSuffix(name, temporarySuffix)
	return strings.HasSuffix(name, fileSuffix) || strings.HasSuffix(name, runSuffix) || name == ManifestName || name == receivedName
}

// Config holds the identity and location of a prefix.
type Config struct {
	FS       vfs.FS
	Dir      string // the partition's directory, which must exist
	Identity seglog.Identity
	// Recorded is the last generation that Record has stored, or 0.
	Recorded Generation
	// Record durably stores a generation outside Dir, so that the loss of that manifest is detected.
	// It may be called again with the same generation, and must not change the Store.
	Record func(Generation) error
	// BlockBytes limits a block of several batches. 0 selects 64 KiB, which is also the maximum.
	BlockBytes int
	// Gate, if set, admits the writes of Keys.NewMergeWriter.
	Gate Gate
	// Pacer, if set, sizes the steps in which files are synced.
	Pacer *pacing.Pacer
}

func (c *Config) path(name string) string { return filepath.Join(c.Dir, name) }

// Store is the prefix of one replica. It is safe for concurrent use.
type Store struct {
	cfg     Config
	current atomic.Pointer[Manifest]
	closed  atomic.Bool

	// changeMu is held while names in the directory change. It guards the following fields.
	changeMu    iolock.Mutex
	written     Generation   // the highest that may be on disk
	unrecorded  []File       // held for manifests that may be on disk, but never became current
	pendingTrim batch.Offset // the start for the first manifest
	staged      *Receiver    // whose install has begun
	leftovers   []string     // found by Open, for Recover
	unremoved   []string     // the paths whose removal has failed
	aside       []File       // the replaced files that have a temporary name
	temporaries int          // the number of temporary names used
	failed      error        // the first failed fsync

	mu           sync.Mutex // guards the following fields; never held during I/O
	holds        map[File]int
	epoch        int // the number of installs and cuts begun
	corruption   *seglog.CorruptionError
	onCorruption func() // may be nil
}

// noManifest is shared by all stores without a manifest.
var noManifest Manifest

// New returns the empty prefix of a new replica. It does not touch the disk.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, written: cfg.Recorded}
	s.current.Store(&noManifest)
	return s
}

// Open reads the manifest and checks that its files exist. It changes nothing; call Recover before
// the first change. names are the entries of cfg.Dir, or nil to have Open list them. Given names,
// Open does not touch the disk for a partition that was never compacted.
func Open(cfg Config, names []string) (*Store, error) {
	s := New(cfg)
	if err := s.load(names); err != nil {
		return nil, fmt.Errorf("open compacted prefix: %w", err)
	}
	return s, nil
}

func (s *Store) load(names []string) (err error) {
	if names == nil {
		if names, err = s.cfg.FS.List(s.cfg.Dir); err != nil {
			return err
		}
	}
	if s.cfg.Recorded == 0 && !slices.ContainsFunc(names, OwnsFile) {
		return nil
	}
	m, err := s.cfg.currentManifest(names)
	if err != nil {
		return err
	}
	unlisted := map[string]bool{}
	for _, name := range names {
		unlisted[name] = OwnsFile(name) && name != ManifestName
	}
	files := m.AllFiles()
	for _, f := range files {
		if !unlisted[f.Name()] {
			return readFailure(s.cfg.path(f.Name()), 0, fs.ErrNotExist)
		}
		unlisted[f.Name()] = false
	}
	s.leftovers = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !unlisted[name] })
	s.written = m.Generation
	s.hold(files)
	s.current.Store(&m)
	return nil
}

// currentManifest reads the manifest, if names has one, and checks it against c.Recorded.
func (c *Config) currentManifest(names []string) (Manifest, error) {
	if c.Recorded == 0 && !slices.Contains(names, ManifestName) {
		return Manifest{}, nil
	}
	m, err := c.readManifest(ManifestName)
	if err == nil && m.Generation < c.Recorded {
		err = corruptf(c.path(ManifestName), 0, "manifest has generation %d, but %d was written", m.Generation, c.Recorded)
	}
	return m, err
}

func (c *Config) readManifest(name string) (Manifest, error) {
	b, err := c.readManifestBytes(name)
	if err != nil {
		return Manifest{}, err
	}
	return decodeManifestFile(c.path(name), c.Identity, b)
}

func (c *Config) readManifestBytes(name string) ([]byte, error) {
	r, err := openReader(c.FS, c.path(name))
	if err != nil {
		return nil, err
	}
	defer r.close()

	size, err := r.file.Size()
	if err != nil {
		return nil, readFailure(r.path, 0, err)
	}
	if size > manifestHeaderSize+MaxManifestBytes+4 {
		return nil, corruptf(r.path, 0, "%d bytes are too many for a manifest", size)
	}
	b := make([]byte, size)
	return b, r.readAt(b, 0)
}

// Recover completes a change that a crash interrupted, and removes the files that Open found
// unlisted. No install may be pending. It does not touch the disk if there is nothing to do.
func (s *Store) Recover() error {
	err := s.change(func() error {
		generation := s.Manifest().Generation
		if generation > s.cfg.Recorded {
			if err := s.record(generation); err != nil {
				return err
			}
		}
		if len(s.leftovers) == 0 {
			return nil
		}
		for _, name := range s.leftovers {
			if err := s.cfg.FS.Remove(s.cfg.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		s.leftovers = nil
		return s.syncDir() // a received manifest must not come back during a later install
	})
	if err != nil {
		return fmt.Errorf("recover compacted prefix: %w", err)
	}
	return nil
}

// Manifest returns the current manifest, which is durable and recorded. It neither waits nor
// allocates.
func (s *Store) Manifest() Manifest { return *s.current.Load() }

// Close waits for a running change. Afterward no name in the directory changes, and calls fail with
// fs.ErrClosed.
func (s *Store) Close() {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	s.closed.Store(true)
}

// Trim durably raises the start, and the clean point if that is lower. It removes the files that
// end at or below start. Without a prefix it writes nothing, and applies to the first one. It
// fails with ErrSuperseded during an install.
func (s *Store) Trim(start batch.Offset) error {
	err := s.change(func() error {
		m := s.Manifest()
		switch {
		case s.staged != nil:
			return ErrSuperseded
		case !m.Compacted():
			s.pendingTrim = max(s.pendingTrim, start)
			return nil
		case start <= m.Start:
			return nil
		}
		return s.commit(m.trimmed(start))
	})
	if err != nil {
		return fmt.Errorf("trim compacted prefix to offset %d: %w", start, err)
	}
	return nil
}

// change calls do with changeMu held, unless the store is closed or an fsync has failed.
func (s *Store) change(do func() error) error {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	if s.closed.Load() {
		return fs.ErrClosed
	}
	if s.failed != nil {
		return s.failed
	}
	err := do()
	if errors.Is(err, vfs.ErrSync) {
		s.failed = err
	}
	return err
}

// commit makes m the current manifest under the next generation. Readers see it only once it is
// durable and that generation is recorded. The caller holds changeMu, and has held the new files
// since they became durable.
func (s *Store) commit(m Manifest) error {
	m.Generation = s.written + 1
	if err := s.writeManifest(ManifestName, m); err != nil {
		return err
	}
	if err := s.record(m.Generation); err != nil {
		return err
	}
	s.makeCurrent(m)
	return nil
}

// writeManifest writes m under a name, without syncing the directory. From then on the files of m
// are held, since a restart may find it.
func (s *Store) writeManifest(name string, m Manifest) error {
	if err := s.putBack(m.lists); err != nil {
		return err
	}

	out, err := s.createTemporary()
	if err != nil {
		return err
	}
	if err = out.write(encodeManifestFile(s.cfg.Identity, m)); err == nil {
		err = out.syncAndClose()
	}
	if err == nil {
		s.written = m.Generation
		s.holdUnrecorded(m.AllFiles())
		err = s.cfg.FS.Rename(out.path, s.cfg.path(name))
	}
	if err != nil {
		out.discard()
	}
	return err
}

// record makes the manifest's name durable, and then records its generation.
func (s *Store) record(generation Generation) error {
	if err := s.syncDir(); err != nil {
		return err
	}
	return s.cfg.Record(generation)
}

// makeCurrent shows readers a recorded manifest, and releases the files of all earlier ones.
func (s *Store) makeCurrent(m Manifest) {
	s.hold(m.AllFiles())
	s.mu.Lock() // Pin must not hold the files of a manifest after they are released
	old := s.current.Swap(&m)
	s.mu.Unlock()
	s.release(slices.Concat(old.Files, old.Runs, s.unrecorded))
	s.unrecorded = nil
	s.setAside(old.Files, m)
}

func (s *Store) syncDir() error {
	if err := s.cfg.FS.SyncDir(s.cfg.Dir); err != nil {
		return fmt.Errorf("sync directory: %w: %w", vfs.ErrSync, err)
	}
	return nil
}

//go:build integration

package nodesim

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// sectorBytes is the unit in which a disk loses a write.
const sectorBytes = 512

// ending is how a broker process ends.
type ending string

const (
	bySignal   ending = "stops"
	byKill     ending = "is killed"
	byPowerCut ending = "loses power"
)

// end ends the brokers of some machines. A kill or a power cut hits all at the same instant.
func (s *drill) end(how ending, ids ...nodeID) {
	var ended []*process
	for _, id := range ids {
		p := s.machines[id].process.Swap(nil)
		if p == nil {
			continue
		}
		s.note("%v %s", id, how)
		ended = append(ended, p)
		if how == bySignal && !p.exited.Load() {
			continue
		}
		p.poweredOn.Store(false)
		if how == byPowerCut {
			p.host.powerOff()
		} else {
			p.host.exit()
		}
	}
	for _, p := range ended {
		if !p.poweredOn.Load() {
			s.boot(p.host.id, how, remains(s.machines[p.host.id].disk, how, s.d.fork()))
		}
		p.disk.Set()
		p.stop()
	}
	for _, p := range ended {
		<-p.done
	}
}

// remains returns what a kill or a power cut leaves of a disk.
func remains(disk *memfs.FS, how ending, d rng) *memfs.FS {
	if how == byPowerCut {
		return disk.CrashClone(pick(d, 0, 50), d.Rand)
	}
	return disk.KillClone()
}

// boot gives a machine the disk that an ending has left.
func (s *drill) boot(id nodeID, how ending, disk *memfs.FS) {
	m := s.machines[id]
	if m.disk = disk; how == byPowerCut {
		m.boots++
	}
}

// interrupter picks one of a command's changes to a disk, each with the same probability, and keeps
// what a crash just before that change would leave.
type interrupter struct {
	mu      sync.Mutex
	d       rng
	crash   func() *memfs.FS
	changes int
	left    *memfs.FS // nil: the command changed nothing
}

func (i *interrupter) Inject(op errfs.Op) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	switch op.Kind {
	case errfs.OpCreate, errfs.OpRemove, errfs.OpRename, errfs.OpWrite, errfs.OpTruncate, errfs.OpSyncData, errfs.OpSyncDir:
		if i.changes++; i.d.IntN(i.changes) == 0 {
			i.left = i.crash()
		}
	}
	return nil
}

func (*interrupter) String() string { return "interrupter" }

// image is the content of the files of a data directory, by path.
type image map[string][]byte

func imageOf(disk *memfs.FS) image {
	files := image{}
	files.read(disk.KillClone(), dataDir)
	return files
}

func (files image) read(disk vfs.FS, name string) {
	if children, err := disk.List(name); err == nil {
		for _, child := range children {
			files.read(disk, path.Join(name, child))
		}
		return
	}
	f, err := disk.Open(name)
	if err != nil {
		return // the directory is empty
	}
	defer f.Close()
	size, _ := f.Size()
	files[name] = make([]byte, size)
	_, _ = f.ReadAt(files[name], 0) // memfs reads do not fail
}

// fileKind returns a file's name without its numbers, such as ".log" or "state".
func fileKind(name string) string {
	kind, _, _ := strings.Cut(path.Base(name), "-")
	switch {
	case path.Ext(name) != "" && strings.Contains(name, metadataDir):
		return "metadata " + path.Ext(name)
	case path.Ext(name) != "":
		return path.Ext(name)
	case path.Base(path.Dir(name)) == "wal":
		return "wal"
	}
	return kind
}

const (
	dataDir     = "/data"
	metadataDir = "/groups/0000000000000000/"
	// oldRecords matches the first segment, and the files into which compaction moves its records.
	oldRecords = `(0+2\.log|.*\.prefix)$`
)

// harm is what a bad disk does to a file.
type harm string

const (
	flippedBit harm = "a bit flips"
	lostSector harm = "a sector has its earlier content"
	lostWrites harm = "the file has its earlier content"
	cutShort   harm = "the file is cut short"
	lostFile   harm = "the file is lost"
)

var allHarms = []harm{flippedBit, flippedBit, flippedBit, lostSector, lostSector, lostWrites, cutShort, lostFile}

// corrupt harms one of the files of a machine whose path matches within. It hits bytes that were
// written since the earlier image, which is nil for any bytes. Each kind of file is as likely as
// any other, however many files there are of it.
func (s *drill) corrupt(id nodeID, what harm, earlier image, within string) {
	d, disk, pattern := s.d.fork(), s.machines[id].disk, regexp.MustCompile(within)
	files, byKind := imageOf(disk), map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		kind := fileKind(name)
		ignored := kind == "probe" || kind == "reserve" // nothing reads their content
		if !ignored && pattern.MatchString(name) && len(changedBytes(earlier[name], files[name])) > 0 {
			byKind[kind] = append(byKind[kind], name)
		}
	}
	if len(byKind) == 0 {
		if earlier == nil && strings.HasSuffix(within, oldRecords) {
			s.fail("%v has no file %q to corrupt", id, within)
		}
		s.note("%v has written nothing new to %q", id, within)
		return
	}
	kind := pick(d, slices.Sorted(maps.Keys(byKind))...)
	name := pick(d, byKind[kind]...)
	at := pick(d, changedBytes(earlier[name], files[name])...)
	s.note("on %v %s: %s, byte %d of %d", id, what, name, at, len(files[name]))
	s.counts["corruption: "+string(what)]++
	s.counts["corruption of: "+kind]++
	s.suspects[id] = true
	if err := what.apply(disk, name, earlier[name], files[name], at, d); err != nil {
		s.fail("corrupt %s on %v: %v", name, id, err)
	}
}

// changedBytes returns the positions at which a file differs from its earlier content, which is
// followed by zeros.
func changedBytes(earlier, now []byte) (positions []int) {
	if bytes.Equal(earlier, now) {
		return nil
	}
	for i, b := range now {
		if i < len(earlier) && b != earlier[i] || i >= len(earlier) && b != 0 {
			positions = append(positions, i)
		}
	}
	return positions
}

// apply harms a file durably at a position.
func (h harm) apply(disk vfs.FS, name string, earlier, now []byte, at int, d rng) error {
	if h == lostFile {
		return errors.Join(disk.Remove(name), disk.SyncDir(path.Dir(name)))
	}
	f, err := disk.Open(name)
	if err != nil {
		return err
	}
	old := make([]byte, len(now))
	copy(old, earlier)
	switch h {
	case flippedBit:
		_, err = f.WriteAt([]byte{now[at] ^ 1<<d.IntN(8)}, int64(at))
	case lostSector:
		from := at - at%sectorBytes
		_, err = f.WriteAt(old[from:min(from+sectorBytes, len(old))], int64(from))
	case lostWrites:
		_, err = f.WriteAt(old, 0)
		err = errors.Join(err, f.Truncate(int64(len(earlier))))
	case cutShort:
		err = f.Truncate(int64(at))
	default:
		err = fmt.Errorf("unknown harm %q", h)
	}
	return errors.Join(err, f.SyncData(), f.Close())
}

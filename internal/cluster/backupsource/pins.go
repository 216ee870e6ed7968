package backupsource

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

const (
	// pinTimeout is how long a pin outlasts the last read of its backup run.
	pinTimeout = 2 * time.Minute
	// pinsMax limits the pins of a node. At the limit the least recently used one ends.
	pinsMax = 256
	// prefixPartBytes is the most that one read returns of a prefix file.
	prefixPartBytes = 1 << 20
)

// pinSet keeps the prefix files and key runs that backups are copying. Passes and merges may
// replace them faster than a backup can read them all. The zero value is ready for use.
type pinSet struct {
	mu   sync.Mutex
	pins []*pin // at most one for each partition, least recently used first
}

type pin struct {
	*prefix.Pin
	log   adminapi.LogID
	store *prefix.Store
	timer *time.Timer
	end   atomic.Uint64 // the last entry that its backup run copies
}

// add keeps a store's key runs, and its prefix files if withPrefix is set. It ends any earlier pin
// of the partition.
func (s *pinSet) add(log adminapi.LogID, store *prefix.Store, withPrefix bool) *pin {
	files := store.PinPart(func(m prefix.Manifest) prefix.Manifest {
		if !withPrefix {
			m.Files = nil
		}
		return m
	})
	p := &pin{Pin: files, log: log, store: store}

	s.mu.Lock()
	p.timer = time.AfterFunc(pinTimeout, func() { s.release(p) })
	replaced := s.makeRoom(log)
	s.pins = append(s.pins, p)
	s.mu.Unlock()

	if replaced != nil {
		s.release(replaced)
	}
	return p
}

// makeRoom takes out the pin that a new one of a partition replaces, if any. The caller must hold
// mu.
func (s *pinSet) makeRoom(log adminapi.LogID) *pin {
	i := s.find(log)
	if i < 0 && len(s.pins) < pinsMax {
		return nil
	}

	i = max(i, 0) // the least recently used, unless the partition has one
	replaced := s.pins[i]
	s.pins = slices.Delete(s.pins, i, i+1)
	return replaced
}

func (s *pinSet) find(log adminapi.LogID) int {
	return slices.IndexFunc(s.pins, func(p *pin) bool { return p.log == log })
}

// release ends a pin. It may wait for the disk.
func (s *pinSet) release(p *pin) {
	s.mu.Lock()
	p.timer.Stop()
	s.pins = slices.DeleteFunc(s.pins, func(other *pin) bool { return other == p })
	s.mu.Unlock()

	p.Release()
}

// renew restarts the timeout of the pin for a read and returns the pin, or nil if there is none.
// The reads of later runs do not count, or frequent backups would keep deleted records forever.
func (s *pinSet) renew(a adminapi.ReadLogArguments) *pin {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(a.LogID)
	if i < 0 || max(a.From, a.To) > s.pins[i].end.Load() {
		return nil
	}

	p := s.pins[i]
	p.timer.Reset(pinTimeout)
	s.pins = append(slices.Delete(s.pins, i, i+1), p)
	return p
}

// read serves ReadLog for a part of a pinned file. p may be nil. The files hold only committed
// data, so the replica need not lead any longer.
func (p *pin) read(part adminapi.FilePart) (adminapi.Chunk, error) {
	f, ok := p.file(part.SHA256)
	switch {
	case !ok:
		return adminapi.Chunk{Gone: true}, nil
	case part.Position < 0 || part.Position >= f.Bytes:
		return adminapi.Chunk{}, fmt.Errorf("%w: position %d of a file of %d bytes",
			partition.ErrOutOfRange, part.Position, f.Bytes)
	case part.Verify:
		if err := p.store.VerifyFile(f, nil); err != nil {
			return adminapi.Chunk{}, exportError(err)
		}
	}

	data := make([]byte, min(prefixPartBytes, f.Bytes-part.Position))
	if err := p.ReadAt(f, data, part.Position); err != nil {
		return adminapi.Chunk{}, exportError(err)
	}
	return adminapi.NewChunk(data, 0), nil
}

func (p *pin) file(sum [sha256.Size]byte) (prefix.File, bool) {
	if p != nil {
		for _, f := range p.Manifest().AllFiles() {
			if f.SHA256 == sum {
				return f, true
			}
		}
	}
	return prefix.File{}, false
}

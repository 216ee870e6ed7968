package node

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// backupPinTimeout is how long a pin outlasts the last read of its partition.
	backupPinTimeout = 2 * time.Minute
	// backupPinsMax limits the pins of a node. At the limit the least recently used one ends.
	backupPinsMax = 256
	// prefixPartBytes is the most that one read returns of a prefix file.
	prefixPartBytes = 1 << 20
)

// backupPins keeps the prefix files and key runs that backups are copying. Passes and merges may
// replace them faster than a backup can read them all. The zero value is ready for use.
type backupPins struct {
	mu   sync.Mutex
	pins []*backupPin // at most one for each partition, least recently used first
}

type backupPin struct {
	*prefix.Pin
	log   adminapi.LogID
	store *prefix.Store
	timer *time.Timer
}

// pin keeps a store's key runs, and its prefix files if withPrefix is set, and returns their manifest.
// It ends any earlier pin of the partition.
func (b *backupPins) pin(log adminapi.LogID, store *prefix.Store, withPrefix bool) prefix.Manifest {
	pin := store.PinPart(func(m prefix.Manifest) prefix.Manifest {
		if !withPrefix {
			m.Files = nil
		}
		return m
	})
	p := &backupPin{Pin: pin, log: log, store: store}
	b.mu.Lock()
	p.timer = time.AfterFunc(backupPinTimeout, func() { b.release(p) })
	var replaced *backupPin
	if i := b.find(log); i >= 0 || len(b.pins) == backupPinsMax {
		i = max(i, 0)
		replaced, b.pins = b.pins[i], slices.Delete(b.pins, i, i+1)
	}
	b.pins = append(b.pins, p)
	b.mu.Unlock()
	if replaced != nil {
		b.release(replaced)
	}
	return pin.Manifest()
}

func (b *backupPins) find(log adminapi.LogID) int {
	return slices.IndexFunc(b.pins, func(p *backupPin) bool { return p.log == log })
}

// release ends a pin. It may wait for the disk.
func (b *backupPins) release(p *backupPin) {
	b.mu.Lock()
	p.timer.Stop()
	b.pins = slices.DeleteFunc(b.pins, func(other *backupPin) bool { return other == p })
	b.mu.Unlock()
	p.Release()
}

// renew restarts the timeout of a partition's pin and returns the pin, or nil if there is none.
func (b *backupPins) renew(log adminapi.LogID) *backupPin {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := b.find(log)
	if i < 0 {
		return nil
	}
	p := b.pins[i]
	p.timer.Reset(backupPinTimeout)
	b.pins = append(slices.Delete(b.pins, i, i+1), p)
	return p
}

// read serves ReadLog for a part of a pinned file. p may be nil. The files hold only committed
// data, so the replica need not lead any longer.
func (p *backupPin) read(part adminapi.FilePart) (adminapi.Chunk, error) {
	f, ok := p.file(part.SHA256)
	switch {
	case !ok:
		return adminapi.Chunk{Gone: true}, nil
	case part.Position < 0 || part.Position >= f.Bytes:
		return adminapi.Chunk{}, fmt.Errorf("%w: position %d of a file of %d bytes", partition.ErrOutOfRange, part.Position, f.Bytes)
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

func (p *backupPin) file(sum [sha256.Size]byte) (prefix.File, bool) {
	if p != nil {
		for _, f := range p.Manifest().AllFiles() {
			if f.SHA256 == sum {
				return f, true
			}
		}
	}
	return prefix.File{}, false
}

// reportCorruptPrefix hands a replica whose prefix a backup has found corrupt to the repairer.
func (r *repairer) reportCorruptPrefix(g seglog.GroupID) {
	if s := r.logs.get(g); s != nil && s.log != nil {
		r.node.faults.add(newSuspect(s.cfg.Identity, s.log, s.logger))
		r.node.members.scheduler.Wake(g) // a corrupt leader transfers leadership
	}
}

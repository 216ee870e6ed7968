package raftlog

import (
	"crypto/sha256"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// ErrNotPinned means that a FilePart is not within the files of a snapshot.
var ErrNotPinned = errors.New("no such part in the snapshot's prefix")

// FilePart is a position in a prefix file.
type FilePart struct {
	File     [sha256.Size]byte
	Position int64
}

// OutgoingSnapshot is what a replica needs that is behind the start of the log.
type OutgoingSnapshot struct {
	// Snapshot is fully encoded, so that the receiver can verify it with snapshot.Decode.
	Snapshot *pb.Snapshot
	// LogStart is the offset from which the receiver will have all records. It is above the log start
	// offset if an older snapshot is corrupt.
	LogStart batch.Offset
	// Files is nil unless the snapshot has a manifest. The caller must release it.
	Files *PinnedFiles
}

// PinSnapshot returns the oldest valid snapshot, with the prefix if that reaches it and with the
// key runs that it needs. The receiver's log then starts where this one does, and gives it all
// later keys. It is safe for concurrent use.
func (l *Log) PinSnapshot() (OutgoingSnapshot, error) {
	b, err := l.oldestSnapshot()
	if err != nil {
		return OutgoingSnapshot{}, err
	}
	needed := l.keysToSend(b)

	// The clean point rises before segments are dropped, and the keys are durable before their
	// snapshot, so the manifest is read second.
	if !prefixReaches(l.prefix.Manifest(), b) && needed == 0 {
		b = b.AsReceived()
		return OutgoingSnapshot{Snapshot: b.ToRaft(), LogStart: b.LogStart}, nil
	}

	// After a loss the log may have records below the clean point that were given up. Only the runs
	// have the right keys for those.
	pin := l.prefix.PinPart(func(m prefix.Manifest) prefix.Manifest {
		if !prefixReaches(m, b) {
			m = prefix.Manifest{Generation: m.Generation, KeysEnd: m.KeysEnd, Runs: m.Runs}
		}
		return m.KeysBelow(min(max(needed, m.CleanPoint), m.KeysEnd))
	})
	m := pin.Manifest()
	if err := b.CheckKeys(m.KeysEnd); err != nil {
		pin.Release()
		return OutgoingSnapshot{}, &seglog.CorruptionError{File: l.cfg.Dir, Detail: err.Error()}
	}
	b.Manifest, b.LogStart = m.AppendTo(nil), min(max(b.LogStart, coveredFrom(m, b.NextOffset)), b.NextOffset)
	return OutgoingSnapshot{Snapshot: b.ToRaft(), LogStart: b.LogStart, Files: &PinnedFiles{store: l.prefix, pin: pin}}, nil
}

// keysToSend returns the offset below which the receiver of a snapshot needs the key runs. That
// includes a batch right after the snapshot, whose keys frame a loss may have removed.
func (l *Log) keysToSend(b snapshot.Snapshot) batch.Offset {
	// KeysNeeded is 0 if no key counts, but also in every snapshot at offset 0.
	if b.KeysNeeded == 0 && (b.NextOffset > 0 || len(b.Sections[snapshot.KeyRunsTag]) == 0) {
		return 0
	}

	first, err := l.segments.Entry(b.Index + 1)
	if errors.Is(err, seglog.ErrOutOfRange) || err == nil && first.Kind != seglog.KindBatch {
		return b.KeysNeeded
	}

	// An entry that cannot be read may be a batch of any length.
	end := l.prefix.Manifest().KeysEnd
	if h, ok := batch.ParseHeader(first.Data); ok {
		end = min(end, h.NextOffset())
	}
	return max(end, b.KeysNeeded)
}

// prefixReaches reports whether m has a prefix that ends at or above the snapshot.
func prefixReaches(m prefix.Manifest, b snapshot.Snapshot) bool {
	return m.Compacted() && m.CleanPoint >= b.NextOffset
}

// PinnedFiles keeps the prefix files and key runs of an OutgoingSnapshot on disk while cleaning and
// merges replace them. It is safe for concurrent use.
type PinnedFiles struct {
	store *prefix.Store
	pin   *prefix.Pin
}

// Bytes returns the total size of the files.
func (p *PinnedFiles) Bytes() int64 { return p.pin.Manifest().Bytes() + p.pin.Manifest().KeyBytes() }

// Outdated reports whether a file has been replaced, and so takes extra space.
func (p *PinnedFiles) Outdated() bool { return p.pin.Outdated() }

// Read returns at most maxBytes from part on, unverified, and nothing at the end of the file.
func (p *PinnedFiles) Read(part FilePart, maxBytes int) ([]byte, error) {
	f, err := p.find(part)
	if err != nil || part.Position == f.Bytes {
		return nil, err
	}
	b := make([]byte, min(int64(maxBytes), f.Bytes-part.Position))
	if err := p.pin.ReadAt(f, b, part.Position); err != nil {
		return nil, err
	}
	return b, nil
}

// After returns what a receiver that lacks m will lack after the next bytes of the same file. known
// is false if they end the file, unless the receiver lacks as many bytes as the later files have.
// The result is then a guess that it takes those in order, and it ignores the parts of a wrong one.
func (p *PinnedFiles) After(m Missing, bytes int) (_ Missing, known bool) {
	m.Next.Position, m.Bytes = m.Next.Position+int64(bytes), m.Bytes-int64(bytes)
	files := p.pin.Manifest().AllFiles()
	at := slices.IndexFunc(files, func(f prefix.File) bool { return f.SHA256 == m.Next.File })
	if at < 0 || m.Next.Position < files[at].Bytes {
		return m, at >= 0
	}
	rest := files[at+1:]
	if len(rest) == 0 || m.Bytes != (prefix.Manifest{Files: rest}).Bytes() {
		return m, false
	}
	return Missing{Next: FilePart{File: rest[0].SHA256}, Bytes: m.Bytes}, true
}

// Verify checks a file that has not arrived intact. Corruption also makes Log.Corrupt true. It
// returns ErrNotPinned if the prefix no longer has the file, since a newer snapshot does without
// it.
func (p *PinnedFiles) Verify(file [sha256.Size]byte) error {
	f, err := p.find(FilePart{File: file})
	if err != nil || !slices.Contains(p.store.Manifest().AllFiles(), f) {
		return ErrNotPinned
	}
	return p.store.VerifyFile(f, nil)
}

func (p *PinnedFiles) find(part FilePart) (prefix.File, error) {
	for _, f := range p.pin.Manifest().AllFiles() {
		if f.SHA256 == part.File && 0 <= part.Position && part.Position <= f.Bytes {
			return f, nil
		}
	}
	return prefix.File{}, ErrNotPinned
}

// Release removes the files that the prefix no longer has. It may wait for the disk.
func (p *PinnedFiles) Release() { p.pin.Release() }

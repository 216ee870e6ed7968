package pacing

import (
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// ProbeBytes is the smallest step of a Stepper. Its sync takes little more than the disk's latency.
	ProbeBytes = 128 << 10
	// Every probeInterval-th step is a probe, because the latency can change.
	probeInterval = 16
	// probesKept is the number of probes from which the latency is estimated.
	probesKept = 16
	// latenciesPerStep is how long the sync of a step should take, as a multiple of the latency. A
	// small sync waits for at most that long, and the latency takes a quarter of the disk's time.
	latenciesPerStep = 4
	// largestStep limits a step on a disk with a very high latency.
	largestStep = 64 << 20
)

// Stepper is a file system that syncs its files in steps while they are written. It is for a command
// that may share a disk with a node, but cannot see that node's syncs as a Pacer does. Its methods
// are safe for concurrent use.
//
// No file has more than a step of unsynced bytes, and the syncs in flight cover about one step
// together. So parallel writers take turns with their full steps, but sync small files together.
//
// The size of a step follows the disk. If the disk writes 500 MiB/s and a small sync takes 0.5 ms,
// a step settles at 0.75 MiB, whose sync takes 2 ms. With 20 ms, a step grows to 30 MiB.
//
// The kernel reports a failed sync only once, and a caller may retry or ignore a write. So once a
// sync has failed, all writes and syncs of all files return that error.
type Stepper struct {
	vfs.FS
	now func() time.Time

	mu      sync.Mutex
	synced  sync.Cond // broadcast when a sync ends
	syncing int64     // bytes that the syncs in flight cover
	durable int64     // bytes that all finished syncs have covered
	step    int64
	steps   int             // that have begun
	probes  []time.Duration // of the last syncs that had at most ProbeBytes and the disk to themselves
	err     error
}

// NewStepper returns a Stepper on fsys that times its syncs with now. If now is nil, every step has
// ProbeBytes.
func NewStepper(fsys vfs.FS, now func() time.Time) *Stepper {
	if now == nil {
		now = func() time.Time { return time.Time{} }
	}
	s := &Stepper{FS: fsys, now: now, step: ProbeBytes}
	s.synced.L = &s.mu
	return s
}

// Create implements vfs.FS.
func (s *Stepper) Create(name string) (vfs.File, error) { return s.wrap(s.FS.Create(name)) }

// Open implements vfs.FS.
func (s *Stepper) Open(name string) (vfs.File, error) { return s.wrap(s.FS.Open(name)) }

func (s *Stepper) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &steppedFile{File: file, fs: s}, nil
}

// nextStep returns the size of a step that begins now. The caller must hold mu.
func (s *Stepper) nextStep() int64 {
	s.steps++
	if s.steps%probeInterval == 0 {
		return ProbeBytes
	}
	return s.step
}

// adapt resizes the step after a sync during which the disk wrote at least the given bytes. The
// caller must hold mu.
func (s *Stepper) adapt(bytes int64, isProbe bool, took time.Duration) {
	if took <= 0 {
		return
	}
	if isProbe {
		s.probes = append(s.probes[max(len(s.probes)+1-probesKept, 0):], took)
	}

	// Busy CPUs or another program's writes delay many probes, so only the fastest counts.
	latency := took
	if len(s.probes) > 0 {
		latency = min(slices.Min(s.probes), took)
	}

	// A quick sync of a few bytes is no reason for a smaller step, and a slow one may be an exception.
	wanted := latenciesPerStep * latency
	least := s.step
	if took > wanted {
		least = max(s.step/2, ProbeBytes)
	}
	fitting := int64(float64(bytes) * float64(wanted) / float64(took))
	s.step = min(max(fitting, least), largestStep)
}

// steppedFile is a file of a Stepper, whose mutex guards step and unsynced.
type steppedFile struct {
	vfs.File
	fs       *Stepper
	step     int64
	unsynced int64
}

// WriteAt implements vfs.File.
func (f *steppedFile) WriteAt(p []byte, off int64) (written int, _ error) {
	for written < len(p) {
		size, err := f.claim(off+int64(written), len(p)-written)
		if err != nil {
			return written, err
		}

		n, err := f.File.WriteAt(p[written:written+size], off+int64(written))
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// WriteVAt implements vfs.File.
func (f *steppedFile) WriteVAt(bufs [][]byte, off int64) error {
	left := 0
	for _, b := range bufs {
		left += len(b)
	}

	for left > 0 {
		size, err := f.claim(off, left)
		if err != nil {
			return err
		}

		var part [][]byte
		part, bufs = splitBuffers(bufs, size)
		if err := f.File.WriteVAt(part, off); err != nil {
			return err
		}
		off += int64(size)
		left -= size
	}
	return nil
}

// splitBuffers returns the first n bytes of bufs, and the others. It does not modify bufs.
func splitBuffers(bufs [][]byte, n int) (head, tail [][]byte) {
	for i, b := range bufs {
		if len(b) > n {
			return append(bufs[:i:i], b[:n]), append([][]byte{b[n:]}, bufs[i+1:]...)
		}
		n -= len(b)
	}
	return bufs, nil
}

// claim returns how many of the wanted bytes at off fit into the file's step, which is at least one,
// and counts them as written. If the step is full, claim ends it and begins the next.
func (f *steppedFile) claim(off int64, wanted int) (int, error) {
	s := f.fs
	s.mu.Lock()
	full := f.unsynced > 0 && f.unsynced == f.step
	s.mu.Unlock()

	// A copy would fill the page cache with what nobody reads, and evict what a node's consumers do.
	// The last page stays, or the next write would have to read it.
	if full && f.SyncData() == nil {
		f.DropCache(0, off-off%ProbeBytes)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	if f.unsynced == 0 {
		f.step = s.nextStep()
	}
	size := min(int64(wanted), f.step-f.unsynced)
	f.unsynced += size
	return int(size), nil
}

// SyncData implements vfs.File. It first waits for its turn.
func (f *steppedFile) SyncData() error {
	s := f.fs
	s.mu.Lock()
	defer s.mu.Unlock()

	// A sync may join others if half of it fits. Otherwise files of just over half a step would each
	// wait for the disk's latency.
	for s.syncing > 0 && s.syncing+f.unsynced/2 > s.step {
		s.synced.Wait()
	}
	own := f.unsynced
	f.unsynced = 0
	s.syncing += own
	inFlight := s.syncing
	before := s.durable

	s.mu.Unlock()
	began := s.now()
	err := f.File.SyncData()
	took := s.now().Sub(began)
	s.mu.Lock()

	s.syncing -= own
	s.durable += own
	s.synced.Broadcast()
	if s.err == nil {
		s.err = err
	}
	if own == 0 {
		return s.err // the sync of an unchanged file may not reach the disk
	}

	// A sync may overtake those in flight, or be overtaken by later ones.
	finished := s.durable - before
	s.adapt(min(inFlight, finished), max(inFlight, finished) <= ProbeBytes, took)
	return s.err
}

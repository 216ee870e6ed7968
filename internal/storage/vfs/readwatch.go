package vfs

import "sync/atomic"

// watchedReadBytes is the largest read that a ReadWatch passes on. It splits larger ones, so that a
// long read that makes progress does not look hung.
const watchedReadBytes = 1 << 20

// ReadWatch is a file system that shows whether reads hang. Opening a file and querying the free
// space count as reads. It has no clock, and costs two atomic additions per read.
type ReadWatch struct {
	FS
	// Reads count themselves in inFlight[generation%2]. A new generation starts when all reads of
	// the previous one have returned.
	generation atomic.Uint32
	inFlight   [2]atomic.Int64
	age        int
}

// WatchReads returns a ReadWatch on inner.
func WatchReads(inner FS) *ReadWatch { return &ReadWatch{FS: inner} }

// Tick returns for how many of the preceding ticks the oldest read has been in flight, or fewer
// just after an older read has returned. Only one goroutine may call it.
func (w *ReadWatch) Tick() int {
	w.age++
	if w.inFlight[(w.generation.Load()+1)%2].Load() == 0 {
		w.generation.Add(1)
		w.age = 0
	}
	return w.age
}

// begin counts a read. The caller must subtract 1 from the result when the read returns.
func (w *ReadWatch) begin() *atomic.Int64 {
	count := &w.inFlight[w.generation.Load()%2]
	count.Add(1)
	return count
}

// Create implements FS.
func (w *ReadWatch) Create(name string) (File, error) { return w.file(w.FS.Create(name)) }

// Open implements FS.
func (w *ReadWatch) Open(name string) (File, error) {
	defer w.begin().Add(-1)
	return w.file(w.FS.Open(name))
}

// Space implements FS.
func (w *ReadWatch) Space(dir string) (free, total int64, err error) {
	defer w.begin().Add(-1)
	return w.FS.Space(dir)
}

// FreeInodes implements FS.
func (w *ReadWatch) FreeInodes(dir string) (int64, error) {
	defer w.begin().Add(-1)
	return w.FS.FreeInodes(dir)
}

func (w *ReadWatch) file(f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{f, w}, nil
}

type watchedFile struct {
	File
	watch *ReadWatch
}

func (f *watchedFile) ReadAt(p []byte, off int64) (done int, err error) {
	for {
		n, err := f.readPart(p[done:min(done+watchedReadBytes, len(p))], off+int64(done))
		if done += n; err != nil || done == len(p) {
			return done, err
		}
	}
}

func (f *watchedFile) readPart(p []byte, off int64) (int, error) {
	defer f.watch.begin().Add(-1)
	return f.File.ReadAt(p, off)
}

func (f *watchedFile) SendAt(socket uintptr, off int64, n int) (int, error) {
	defer f.watch.begin().Add(-1)
	return f.File.SendAt(socket, off, n)
}

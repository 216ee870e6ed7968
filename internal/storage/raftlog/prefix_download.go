package raftlog

import (
	"bytes"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file stores the prefix files and key runs of a received snapshot, which must all be here
// before the snapshot goes to the Writer. The methods may be called on any goroutine, but not
// between Writer.Submit of that snapshot and its response.

// Missing is what a download still lacks.
type Missing struct {
	Next  FilePart // the only part that WriteDownload takes
	Bytes int64    // in all files; 0 when the download is complete
}

// downloads holds a Log's download, if it has one.
type downloads struct {
	mu      iolock.Mutex
	current *download
	closed  bool
	// received and missing are written with mu held, and read without it, since a write may hang.
	received, missing atomic.Int64
}

// DownloadProgress has the bytes that a download has written, and those that it lacks. Both are 0
// without a download.
type DownloadProgress struct{ Received, Missing int64 }

// DownloadProgress does not block, and may be called at any time.
func (l *Log) DownloadProgress() DownloadProgress {
	return DownloadProgress{Received: l.downloads.received.Load(), Missing: l.downloads.missing.Load()}
}

type download struct {
	manifest []byte
	receiver *prefix.Receiver
	missing  []prefix.File
	partial  *prefix.Incoming // of missing[0], or nil
}

// BeginDownload starts to receive the files of a snapshot's manifest, in place of any other
// download. It keeps the files that are already here, and the part of one. It does nothing if that
// download has begun.
func (l *Log) BeginDownload(manifest []byte) error {
	l.downloads.mu.Lock()
	defer l.downloads.mu.Unlock()
	old := l.downloads.current
	if l.downloads.closed {
		return fs.ErrClosed
	}
	if old != nil && bytes.Equal(old.manifest, manifest) {
		return nil
	}
	r, err := l.receive(snapshot.Snapshot{Manifest: manifest})
	if err != nil {
		return err
	}
	d := &download{manifest: manifest, receiver: r, missing: r.Missing()}
	d.adoptPartial(old)
	old.close()
	l.downloads.current = d
	l.downloads.missing.Store(d.lacks().Bytes)
	return nil
}

// adoptPartial takes over the unfinished file of old, which may be nil, if d lacks that file. Each
// lost round brings a new manifest while keys are flushed, so a large run might otherwise never
// arrive.
func (d *download) adoptPartial(old *download) {
	if old == nil || old.partial == nil {
		return
	}
	if i := slices.Index(d.missing, old.missing[0]); i >= 0 && d.receiver.Adopt(old.partial) {
		d.missing[0], d.missing[i] = d.missing[i], d.missing[0]
		d.partial, old.partial = old.partial, nil
	}
}

func (l *Log) receive(b snapshot.Snapshot) (*prefix.Receiver, error) {
	m, err := decodeManifest(b)
	if err != nil {
		return nil, err
	}
	return l.prefix.Receive(m)
}

// MissingFiles returns what the download lacks.
func (l *Log) MissingFiles() Missing {
	l.downloads.mu.Lock()
	defer l.downloads.mu.Unlock()
	return l.downloads.current.lacks()
}

// lacks returns nothing if d is nil.
func (d *download) lacks() Missing {
	if d == nil || len(d.missing) == 0 {
		return Missing{}
	}
	next := d.next()
	return Missing{Next: next, Bytes: prefix.Manifest{Files: d.missing}.Bytes() - next.Position}
}

func (d *download) next() FilePart {
	part := FilePart{File: d.missing[0].SHA256}
	if d.partial != nil {
		part.Position = d.partial.Written()
	}
	return part
}

// WriteDownload appends data to a file, and verifies and syncs the file if that completes it. It
// ignores any part but Missing.Next. After an error the file may have to start again. The errors
// include vfs.ErrDiskFull and prefix.ErrMismatch; vfs.ErrSync is permanent and also fails the
// Writer.
func (l *Log) WriteDownload(part FilePart, data []byte) error {
	l.downloads.mu.Lock()
	defer l.downloads.mu.Unlock()
	d := l.downloads.current
	if d == nil || len(d.missing) == 0 || part != d.next() {
		return nil
	}
	if gate := l.cfg.Gate; gate != nil {
		if !gate.BeginWrite(int64(len(data))) {
			return errGateClosed
		}
		defer gate.EndWrite(int64(len(data)))
	}
	err := d.write(data)
	if err != nil {
		d.partial = nil // it has removed its file
	}

	missing := d.lacks().Bytes
	l.downloads.received.Add(l.downloads.missing.Swap(missing) - missing)
	return l.PrefixError(err)
}

func (d *download) write(data []byte) (err error) {
	if d.partial == nil {
		if d.partial, err = d.receiver.Create(d.missing[0]); err != nil {
			return err
		}
	}
	if _, err := d.partial.Write(data); err != nil || d.partial.Written() < d.missing[0].Bytes {
		return err
	}
	if err := d.partial.Finish(); err != nil {
		return err
	}
	d.missing, d.partial = d.missing[1:], nil
	return nil
}

// EndDownload removes the files of the download, unless they were installed.
func (l *Log) EndDownload() { l.downloads.end(false) }

func (s *downloads) end(closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.close()
	s.current, s.closed = nil, s.closed || closed
	s.received.Store(0)
	s.missing.Store(0)
}

// close does nothing if d is nil.
func (d *download) close() {
	if d == nil {
		return
	}
	if d.partial != nil {
		d.partial.Abort()
	}
	d.receiver.Close()
}

// stagePrefix durably writes the manifest of b under a name that startup ignores. A snapshot
// without a manifest stages an empty prefix. Repeated calls within one install use the same
// receiver.
func (l *Log) stagePrefix(b snapshot.Snapshot) (err error) {
	if l.installing == nil {
		l.installing = l.downloads.receiverOf(b.Manifest)
	}
	if l.installing == nil { // b lacks no file
		if l.installing, err = l.receive(b); err != nil {
			return err
		}
	}
	return l.installing.Stage()
}

// receiverOf returns the receiver of the download of a manifest, or nil.
func (s *downloads) receiverOf(manifest []byte) *prefix.Receiver {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil || !bytes.Equal(s.current.manifest, manifest) {
		return nil
	}
	return s.current.receiver
}

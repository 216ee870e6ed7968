// Package errfs wraps a vfs.FS so that selected operations fail. Storage tests use it to fail each
// operation in turn and check what is left.
//
// An Injector selects the operations. Injectors compose and print themselves, so a failing case is
// one line of text:
//
//	errfs.OnIndex(3, errfs.PathSuffix(".log",
//		errfs.On(errfs.OpWrite, errfs.ShortWrite(100, syscall.ENOSPC))))
//
// Faults is an Injector that also delays or hangs operations, and that can change during a test.
// BadInode fails one file under whichever name it has, and BadPage one of its pages. FileLimit is a
// separate wrapper that limits the number of open files.
package errfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Kind is the kind of an operation.
type Kind string

// The kinds of operation. OpWrite covers WriteAt and WriteVAt.
const (
	OpCreate   Kind = "create"
	OpOpen     Kind = "open"
	OpRemove   Kind = "remove"
	OpRename   Kind = "rename"
	OpLink     Kind = "link"
	OpMkdirAll Kind = "mkdir"
	OpList     Kind = "list"
	OpSyncDir  Kind = "syncdir"
	OpLock     Kind = "lock"
	OpSpace    Kind = "space"
	OpRead     Kind = "read"
	OpWrite    Kind = "write"
	OpTruncate Kind = "truncate"
	OpAllocate Kind = "allocate"
	OpSyncData Kind = "syncdata"
	OpSize     Kind = "size"
	OpClose    Kind = "close"
)

// Op is an operation that is about to run.
type Op struct {
	Kind Kind
	Path string // the old name for a rename or link
	Off  int64  // offset of a read or write, otherwise 0
}

// Injector decides which operations fail. It may be called concurrently.
type Injector interface {
	// Inject returns the error for op, or nil to let it run. A failed operation has no effect,
	// except with ShortWrite.
	Inject(op Op) error
	String() string
}

// Injectors for the errors of real disks.
var (
	EIO    = Fail(syscall.EIO)
	ENOSPC = Fail(syscall.ENOSPC)
)

// Fail fails every operation with err.
func Fail(err error) Injector { return failure{err} }

type failure struct{ err error }

func (f failure) Inject(Op) error { return f.err }

func (f failure) String() string {
	var errno syscall.Errno
	switch {
	case !errors.As(f.err, &errno):
		return fmt.Sprintf("fail(%q)", f.err)
	case errno == syscall.EIO:
		return "eio"
	case errno == syscall.ENOSPC:
		return "enospc"
	default:
		return fmt.Sprintf("fail(%d)", int(errno))
	}
}

// ShortWrite fails every operation with err, but a write first writes n bytes.
func ShortWrite(n int, err error) Injector { return shortWrite{n, err} }

type shortWrite struct {
	n   int
	err error
}

func (s shortWrite) Inject(Op) error { return &shortWriteError{s} }

func (s shortWrite) String() string { return fmt.Sprintf("short(%d, %s)", s.n, failure{s.err}) }

type shortWriteError struct{ shortWrite }

func (e *shortWriteError) Error() string { return e.err.Error() }

func (e *shortWriteError) Unwrap() error { return e.err }

// PathSuffix applies inner only to operations on paths that end in suffix.
func PathSuffix(suffix string, inner Injector) Injector { return pathSuffix{suffix, inner} }

type pathSuffix struct {
	suffix string
	inner  Injector
}

func (p pathSuffix) Inject(op Op) error {
	if !strings.HasSuffix(op.Path, p.suffix) {
		return nil
	}
	return p.inner.Inject(op)
}

func (p pathSuffix) String() string { return fmt.Sprintf("path(%q, %s)", p.suffix, p.inner) }

// On applies inner only to operations of one kind.
func On(kind Kind, inner Injector) Injector { return onKind{kind, inner} }

type onKind struct {
	kind  Kind
	inner Injector
}

func (o onKind) Inject(op Op) error {
	if op.Kind != o.kind {
		return nil
	}
	return o.inner.Inject(op)
}

func (o onKind) String() string { return fmt.Sprintf("on(%s, %s)", o.kind, o.inner) }

// Index is the Injector that OnIndex returns.
type Index struct {
	n     int64
	seen  atomic.Int64
	inner Injector
}

// OnIndex applies inner only to the nth operation that reaches this injector, counting from 0.
func OnIndex(n int, inner Injector) *Index { return &Index{n: int64(n), inner: inner} }

// Inject implements Injector.
func (i *Index) Inject(op Op) error {
	if i.seen.Add(1)-1 != i.n {
		return nil
	}
	return i.inner.Inject(op)
}

// Reached reports whether operation n has occurred. A loop over all n ends when it has not.
func (i *Index) Reached() bool { return i.seen.Load() > i.n }

// String implements Injector.
func (i *Index) String() string { return fmt.Sprintf("index(%d, %s)", i.n, i.inner) }

// Wrap returns a file system that runs on inner the operations that injector does not fail.
func Wrap(inner vfs.FS, injector Injector) vfs.FS { return &wrapper{inner, injector} }

type wrapper struct {
	fs       vfs.FS
	injector Injector
}

// check returns the injected error for an operation as a *fs.PathError, or nil.
func (w *wrapper) check(kind Kind, name string, off int64) error {
	err := w.injector.Inject(Op{Kind: kind, Path: name, Off: off})
	if err != nil {
		return &fs.PathError{Op: string(kind), Path: name, Err: err}
	}
	return nil
}

func (w *wrapper) Create(name string) (vfs.File, error) {
	if err := w.check(OpCreate, name, 0); err != nil {
		return nil, err
	}
	return w.file(name)(w.fs.Create(name))
}

func (w *wrapper) Open(name string) (vfs.File, error) {
	if err := w.check(OpOpen, name, 0); err != nil {
		return nil, err
	}
	return w.file(name)(w.fs.Open(name))
}

// file wraps the result of opening name.
func (w *wrapper) file(name string) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil {
			return nil, err
		}
		return &file{w: w, name: name, f: f}, nil
	}
}

func (w *wrapper) Remove(name string) error {
	if err := w.check(OpRemove, name, 0); err != nil {
		return err
	}
	return w.fs.Remove(name)
}

func (w *wrapper) Rename(oldName, newName string) error {
	if err := w.check(OpRename, oldName, 0); err != nil {
		return err
	}
	return w.fs.Rename(oldName, newName)
}

func (w *wrapper) Link(oldName, newName string) error {
	if err := w.check(OpLink, oldName, 0); err != nil {
		return err
	}
	return w.fs.Link(oldName, newName)
}

func (w *wrapper) MkdirAll(name string) error {
	if err := w.check(OpMkdirAll, name, 0); err != nil {
		return err
	}
	return w.fs.MkdirAll(name)
}

func (w *wrapper) List(dir string) ([]string, error) {
	if err := w.check(OpList, dir, 0); err != nil {
		return nil, err
	}
	return w.fs.List(dir)
}

func (w *wrapper) SyncDir(dir string) error {
	if err := w.check(OpSyncDir, dir, 0); err != nil {
		return err
	}
	return w.fs.SyncDir(dir)
}

func (w *wrapper) Lock(name string) (io.Closer, error) {
	if err := w.check(OpLock, name, 0); err != nil {
		return nil, err
	}
	return w.fs.Lock(name)
}

func (w *wrapper) Space(dir string) (free, total int64, err error) {
	if err := w.check(OpSpace, dir, 0); err != nil {
		return 0, 0, err
	}
	return w.fs.Space(dir)
}

func (w *wrapper) FreeInodes(dir string) (int64, error) {
	if err := w.check(OpSpace, dir, 0); err != nil {
		return 0, err
	}
	return w.fs.FreeInodes(dir)
}

// span is a range of bytes in a file.
type span struct{ start, end int64 }

type file struct {
	reserved atomic.Pointer[span] // by the last consecutive calls of Reserve

	w    *wrapper
	name string
	f    vfs.File
}

func (f *file) ReadAt(b []byte, off int64) (int, error) {
	if err := f.w.check(OpRead, f.name, off); err != nil {
		return 0, err
	}
	return f.f.ReadAt(b, off)
}

func (f *file) SendAt(socket uintptr, off int64, n int) (int, error) {
	if err := f.w.check(OpRead, f.name, off); err != nil {
		return 0, err
	}
	return f.f.SendAt(socket, off, n)
}

func (f *file) WriteAt(b []byte, off int64) (int, error) {
	if err := f.w.check(OpWrite, f.name, off); err != nil {
		n, writeErr := f.f.WriteAt(b[:min(len(b), shortWriteBytes(err))], off)
		return n, errors.Join(err, writeErr)
	}
	return f.f.WriteAt(b, off)
}

// WriteVAt ignores an injected full disk within the space that Reserve has promised to this handle.
func (f *file) WriteVAt(bufs [][]byte, off int64) error {
	if err := f.w.check(OpWrite, f.name, off); err != nil && (!vfs.IsDiskFull(err) || !f.isReserved(bufs, off)) {
		for left := shortWriteBytes(err); len(bufs) > 0 && left > 0; bufs = bufs[1:] {
			part := bufs[0][:min(len(bufs[0]), left)]
			if _, writeErr := f.f.WriteAt(part, off); writeErr != nil {
				return errors.Join(err, writeErr)
			}
			left, off = left-len(part), off+int64(len(part))
		}
		return err
	}
	return f.f.WriteVAt(bufs, off)
}

func (f *file) isReserved(bufs [][]byte, off int64) bool {
	end := off
	for _, b := range bufs {
		end += int64(len(b))
	}
	r := f.reserved.Load()
	return r != nil && r.start <= off && end <= r.end
}

// shortWriteBytes returns how many bytes a write that fails with err still writes.
func shortWriteBytes(err error) int {
	var short *shortWriteError
	if errors.As(err, &short) {
		return short.n
	}
	return 0
}

func (f *file) Truncate(size int64) error {
	if err := f.w.check(OpTruncate, f.name, 0); err != nil {
		return err
	}
	f.reserved.Store(nil)
	return f.f.Truncate(size)
}

func (f *file) Allocate(size int64) error {
	if err := f.w.check(OpAllocate, f.name, 0); err != nil {
		return err
	}
	return f.f.Allocate(size)
}

func (f *file) Reserve(off, n int64) error {
	if err := f.w.check(OpAllocate, f.name, off); err != nil {
		return err
	}
	if err := f.f.Reserve(off, n); err != nil {
		return err
	}
	r := &span{off, off + n}
	if old := f.reserved.Load(); old != nil && old.end == off {
		r.start = old.start
	}
	f.reserved.Store(r)
	return nil
}

func (f *file) SyncData() error {
	if err := f.w.check(OpSyncData, f.name, 0); err != nil {
		return err
	}
	return f.f.SyncData()
}

func (f *file) Size() (int64, error) {
	if err := f.w.check(OpSize, f.name, 0); err != nil {
		return 0, err
	}
	return f.f.Size()
}

func (f *file) Allocated() (int64, error) {
	if err := f.w.check(OpSize, f.name, 0); err != nil {
		return 0, err
	}
	return f.f.Allocated()
}

func (f *file) IsOrphan() bool { return f.w.check(OpSize, f.name, 0) == nil && f.f.IsOrphan() }

// Close closes the file even if an error is injected.
func (f *file) Close() error {
	return errors.Join(f.w.check(OpClose, f.name, 0), f.f.Close())
}

func (f *file) DropCache(off, n int64) { f.f.DropCache(off, n) }

func (f *file) BypassCache() { f.f.BypassCache() }

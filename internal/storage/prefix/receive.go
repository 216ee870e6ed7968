package prefix

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
)

// ErrMismatch means that a received file differs from its description. The transfer or the sender's
// file is corrupt, and this replica is not.
var ErrMismatch = errors.New("received prefix file does not match its size and SHA-256")

// Receiver replaces a prefix with that of another replica or a backup. The caller writes the
// missing files, calls Stage, makes its install intent durable, and calls Promote. After a crash
// with that intent it calls PromoteReceived. A Receiver is safe for concurrent use.
type Receiver struct {
	store    *Store
	manifest Manifest

	// Guarded by store.changeMu.
	held       []File
	generation Generation // of the staged manifest, or 0
	promoted   bool
	closed     bool
}

// Receive starts to receive the prefix m, whose generation is replaced by the store's next one. For
// a snapshot without a prefix m is the zero Manifest, and the receiver removes any prefix that is
// here.
//
// Files that are already here are reused. To keep those of an interrupted transfer, close its
// receiver after starting the new one. Receive does not wait for the disk. The caller must call
// Close.
func (s *Store) Receive(m Manifest) (*Receiver, error) {
	if err := m.validate(); err != nil {
		return nil, fmt.Errorf("receive compacted prefix: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &Receiver{store: s, manifest: m}
	r.held = slices.DeleteFunc(m.AllFiles(), func(f File) bool { return s.holds[f] == 0 || s.isCorruptLocked(f) })
	s.holdLocked(r.held)
	return r, nil
}

// Missing returns the files that are still to be written, in the order of Manifest.AllFiles.
func (r *Receiver) Missing() []File {
	r.store.changeMu.Lock()
	defer r.store.changeMu.Unlock()
	return r.missing()
}

func (r *Receiver) missing() []File {
	held := make(map[File]bool, len(r.held))
	for _, f := range r.held {
		held[f] = true
	}
	return slices.DeleteFunc(r.manifest.AllFiles(), func(f File) bool { return held[f] })
}

// Incoming is a file that is being received. After an error it has removed the file, and all calls
// fail. It is not safe for concurrent use.
type Incoming struct {
	receiver *Receiver
	file     File
	out      *output
}

// Create starts one of the manifest's files. The caller must call Finish or Abort.
func (r *Receiver) Create(f File) (*Incoming, error) {
	if !r.manifest.lists(f) {
		return nil, fmt.Errorf("receive %s: not in the manifest", f.Name())
	}
	out, err := r.store.lockAndCreate()
	if err != nil {
		return nil, fmt.Errorf("receive %s: %w", f.Name(), err)
	}
	return &Incoming{receiver: r, file: f, out: out}, nil
}

// Adopt takes over an unfinished file of another receiver of the store, if it is one of this
// receiver's manifest, and reports whether it did.
func (r *Receiver) Adopt(in *Incoming) bool {
	if !r.manifest.lists(in.file) {
		return false
	}
	in.receiver = r
	return true
}

// Write implements io.Writer for the file's raw bytes. It fails with ErrMismatch beyond File.Bytes.
func (in *Incoming) Write(p []byte) (int, error) {
	err := ErrMismatch
	if int64(len(p)) <= in.file.Bytes-in.out.size {
		err = in.out.write(p)
	}
	if err != nil {
		return 0, in.fail(err)
	}
	return len(p), nil
}

// Written returns the number of bytes written so far.
func (in *Incoming) Written() int64 { return in.out.size }

// Finish verifies the file and makes it durable. It fails with ErrMismatch if the bytes are wrong.
func (in *Incoming) Finish() error {
	r, files := in.receiver, []File{in.file}
	if in.out.size != in.file.Bytes || in.out.sum() != in.file.SHA256 {
		return in.fail(ErrMismatch)
	}
	err := in.out.keep(in.file, func() {
		r.store.forgetCorruption(in.file)
		if r.closed {
			r.store.release(files)
		} else {
			r.held = append(r.held, in.file)
		}
	})
	if err != nil {
		return in.fail(err)
	}
	return nil
}

// Abort removes the file. It does nothing after Finish or an error.
func (in *Incoming) Abort() { in.out.abort(nil) }

func (in *Incoming) fail(err error) error {
	in.out.abort(err)
	return fmt.Errorf("receive %s: %w", in.file.Name(), err)
}

// Stage durably writes the manifest under a name that Open ignores. No file may be missing. It
// writes nothing if neither side has a manifest, and may be repeated.
//
// From then on Trim, Cut and Publish fail with ErrSuperseded until a receiver is promoted, and the
// files stay even after Close, because the caller's intent may be durable.
func (r *Receiver) Stage() error {
	if err := r.store.change(r.stage); err != nil {
		return fmt.Errorf("stage received prefix: %w", err)
	}
	return nil
}

func (r *Receiver) stage() error {
	s, m := r.store, r.manifest
	if r.promoted || s.staged == r {
		return nil
	}
	if r.closed {
		return fs.ErrClosed
	}
	if missing := r.missing(); len(missing) > 0 {
		return fmt.Errorf("file %s has not been received", missing[0].Name())
	}
	s.supersede()
	if s.written > 0 || m.Generation > 0 || m.Compacted() || m.KeysEnd > 0 {
		m.Generation = s.written + 1
		if err := s.writeManifest(receivedName, m); err != nil {
			return err
		}
		if err := s.syncDir(); err != nil {
			return err
		}
	}
	s.staged, r.generation = r, m.Generation
	return nil
}

// Promote durably makes the staged manifest the current one, and removes the files that it does not
// list. It may be repeated. It fails with ErrSuperseded unless r was the last receiver to be
// staged.
func (r *Receiver) Promote() error {
	s, m := r.store, r.manifest
	err := s.change(func() error {
		if r.promoted {
			return nil
		}
		if s.staged != r {
			return ErrSuperseded
		}
		m.Generation = r.generation
		if m.Generation > 0 {
			if err := s.promote(m.Generation); err != nil {
				return err
			}
			s.makeCurrent(m)
		}
		s.supersede() // a pass that began after Stage has read the old files
		s.staged, s.pendingTrim, r.promoted = nil, 0, true
		s.release(r.held)
		r.held = nil
		return nil
	})
	if err != nil {
		return fmt.Errorf("install received prefix: %w", err)
	}
	return nil
}

// promote gives the staged manifest its final name and records its generation.
func (s *Store) promote(generation Generation) error {
	err := s.cfg.FS.Rename(s.cfg.path(receivedName), s.cfg.path(ManifestName))
	if errors.Is(err, fs.ErrNotExist) { // an earlier attempt should have renamed it
		var m Manifest
		if m, err = s.cfg.readManifest(ManifestName); err == nil && m.Generation != generation {
			err = readFailure(s.cfg.path(receivedName), 0, fs.ErrNotExist)
		}
	}
	if err != nil {
		return err
	}
	return s.record(generation)
}

// Close removes the received files, unless they were staged or another receiver has them. It may
// wait for the disk, and may be called again.
func (r *Receiver) Close() {
	r.store.changeMu.Lock()
	defer r.store.changeMu.Unlock()
	r.store.release(r.held)
	r.held, r.closed = nil, true
}

// PromoteReceived completes Receiver.Promote after a crash. Call it before Open, and only if the
// install intent is pending. It is idempotent, and does nothing without a staged manifest. Open and
// Store.Recover then check the files, record the generation and remove the old files.
func PromoteReceived(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err == nil && slices.Contains(names, receivedName) {
		if _, err = cfg.readManifest(receivedName); err == nil {
			err = cfg.FS.Rename(cfg.path(receivedName), cfg.path(ManifestName))
		}
	}
	if err == nil && slices.ContainsFunc(names, OwnsFile) {
		err = New(cfg).syncDir()
	}
	if err != nil {
		return fmt.Errorf("install received prefix: %w", err)
	}
	return nil
}

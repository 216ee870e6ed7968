package backup

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

var errFileReplaced = unavailable(errors.New("the leader replaces its files faster than they are copied"))

// manifestText is a replica's manifest, which JSON has in base64.
type manifestText struct{ prefix.Manifest }

// MarshalText implements encoding.TextMarshaler.
func (p manifestText) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, p.AppendTo(nil)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *manifestText) UnmarshalText(text []byte) error {
	encoded, err := base64.StdEncoding.AppendDecode(nil, text)
	if err == nil {
		p.Manifest, err = prefix.DecodeManifest("prefix", encoded)
	}
	return err
}

// storedPrefix is a compacted prefix in a backup, without key runs. The zero value means none.
type storedPrefix struct{ manifestText }

// IsZero reports whether there is no prefix.
func (p storedPrefix) IsZero() bool { return !p.Compacted() }

// from returns the prefix without the records below start.
func (p storedPrefix) from(start batch.Offset) storedPrefix {
	if start >= p.CleanPoint {
		return storedPrefix{}
	}
	p.Start = max(p.Start, start)
	p.Files = slices.DeleteFunc(slices.Clone(p.Files), func(f prefix.File) bool { return f.Next <= start })
	return p
}

// immutableFiles returns the prefix files and key runs of a log.
func (l *storedLog) immutableFiles() []prefix.File { return slices.Concat(l.Prefix.Files, l.Keys.Runs) }

func prefixFileName(group raftid.Group, f prefix.File) string {
	if f.IsKeyRun() {
		return fmt.Sprintf("%016x-%x.keys", uint64(group), f.SHA256)
	}
	return fmt.Sprintf("%016x-%x.prefix", uint64(group), f.SHA256)
}

// downloadPrefix replaces the stored prefix with the leader's encoded one.
func (d *downloader) downloadPrefix(ctx context.Context, encoded []byte) error {
	m, err := prefix.DecodeManifest("prefix of the leader", encoded)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNewerFormat, err)
	}

	d.log.LogStart = max(d.log.LogStart, m.Start)
	next := storedPrefix{manifestText{m}}.from(d.log.LogStart)
	if err := d.downloadFiles(ctx, next.Files); err != nil {
		return err
	}
	d.log.Prefix = next
	return nil
}

// downloadFiles downloads those of the leader's files that the directory lacks: a pass or a merge
// keeps the ones that it does not change.
func (d *downloader) downloadFiles(ctx context.Context, files []prefix.File) error {
	for _, f := range files {
		name := prefixFileName(d.log.Group, f)
		if _, stored := d.prefixFiles.Load(name); stored {
			continue
		}

		download := func(file vfs.File) error { return d.downloadFile(ctx, f, file) }
		if err := d.replace(name, download); err != nil {
			return err
		}
		d.prefixFiles.Store(name, true)
		d.downloadedFiles++
	}
	return nil
}

// downloadFile downloads the leader's file f to file, and verifies it.
func (d *downloader) downloadFile(ctx context.Context, f prefix.File, file vfs.File) error {
	sum := sha256.New()
	for at := int64(0); at < f.Bytes; {
		part, err := d.read(ctx, adminapi.ReadLogArguments{File: &adminapi.FilePart{SHA256: f.SHA256, Position: at}})
		if err != nil {
			return err
		}
		if part.Gone {
			d.restarts++
			return errFileReplaced
		}

		if _, err := file.WriteAt(part.Data, at); err != nil {
			return err
		}
		sum.Write(part.Data)
		at += int64(len(part.Data))
		d.Progress.Bytes.Add(int64(len(part.Data)))
	}

	if [sha256.Size]byte(sum.Sum(nil)) != f.SHA256 {
		// A leader that finds its file corrupt hands the partition to another replica.
		_, err := d.read(ctx, adminapi.ReadLogArguments{File: &adminapi.FilePart{SHA256: f.SHA256, Verify: true}})
		return unavailable(errors.Join(fmt.Errorf("the leader's file %s does not match its SHA-256", f.Name()), err))
	}
	return nil
}

// readFile writes a downloaded file to w, and then returns ErrCorrupt unless it was intact.
func (d directory) readFile(ctx context.Context, group raftid.Group, f prefix.File, progress *Progress, w io.Writer) error {
	path := d.file(prefixFileName(group, f))
	file, err := d.fs.Open(path)
	if err != nil {
		return err
	}
	sum := sha256.New()
	in := &checkedReader{ctx: ctx, in: io.NewSectionReader(file, 0, f.Bytes), progress: progress}
	_, err = io.CopyBuffer(io.MultiWriter(sum, w), in, make([]byte, min(f.Bytes, readBufferBytes)))
	if err == nil && [sha256.Size]byte(sum.Sum(nil)) != f.SHA256 {
		err = fmt.Errorf("%w: %s does not match its checksum", ErrCorrupt, path)
	}
	return errors.Join(err, file.Close())
}

// verifyPrefix reads all prefix files and key runs of a log.
func (r *restorer) verifyPrefix(ctx context.Context, l *storedLog) error {
	for _, f := range l.immutableFiles() {
		if err := r.backup.readFile(ctx, l.Group, f, r.Progress, io.Discard); err != nil {
			return err
		}
	}
	return nil
}

// restorePrefix verifies a log's prefix and key runs, and installs them in the replica that w has
// finished.
func (r *restorer) restorePrefix(ctx context.Context, l *storedLog, w *groupWriter) error {
	if l.Prefix.IsZero() && l.Keys.IsZero() {
		return nil
	}

	store := prefix.New(prefix.Config{
		FS: w.fs, Dir: w.groupDir(l.Group), Identity: w.id,
		Record: func(g prefix.Generation) error { return w.state.RecordManifest(l.Group, restoredReplica, uint64(g)) },
	})
	defer store.Close()

	m := l.Prefix.Manifest
	m.Runs = l.Keys.Runs
	m.KeysEnd = l.Keys.KeysEnd
	receiver, err := store.Receive(m)
	if err != nil {
		return err
	}
	defer receiver.Close()

	for _, f := range receiver.Missing() {
		out, err := receiver.Create(f)
		if err != nil {
			return err
		}
		if err := r.backup.readFile(ctx, l.Group, f, r.Progress, out); err != nil {
			out.Abort()
			return err
		}
		if err := out.Finish(); err != nil {
			return err
		}
	}

	if err := receiver.Stage(); err != nil {
		return err
	}
	return receiver.Promote()
}

// storedKeys is what a backup holds of a partition's key runs: a manifest that has only Runs and
// KeysEnd.
type storedKeys struct{ manifestText }

// IsZero reports whether the partition has never written a run.
func (k storedKeys) IsZero() bool { return k.KeysEnd == 0 }

// decodeKeys decodes adminapi.LogRange.Keys.
func decodeKeys(encoded []byte) (k storedKeys, err error) {
	if encoded == nil {
		return k, nil
	}
	if k.Manifest, err = prefix.DecodeManifest("key runs of the leader", encoded); err != nil {
		return k, fmt.Errorf("%w: %w", ErrNewerFormat, err)
	}
	return k, nil
}

// keysNeeded returns the offset below which the snapshots need key runs.
func (l *storedLog) keysNeeded() (needed batch.Offset) {
	for _, s := range l.Segments {
		needed = max(needed, s.KeysNeeded)
	}
	return needed
}

// hasSnapshotOfEarlierLeader reports whether an earlier attempt has downloaded a snapshot for which
// this leader's key runs end too early. The stored runs cannot stand in, however far they reach: they
// were pinned before that snapshot, and lack the keys that a mirror has learned in between.
func (d *downloader) hasSnapshotOfEarlierLeader() bool {
	return slices.ContainsFunc(d.log.Segments, func(s segment) bool {
		same := func(old segment) bool { return old.Start == s.Start }
		return s.KeysNeeded > d.leaderKeys.KeysEnd && !slices.ContainsFunc(d.previous.Segments, same)
	})
}

// downloadKeys replaces the stored key runs with the leader's, unless those end too early for the
// snapshots of an earlier leader. It prefers the leader's even if the stored ones suffice, because
// they lack the keys of any records that the cluster has given up.
func (d *downloader) downloadKeys(ctx context.Context) error {
	if d.leaderKeys.KeysEnd < d.log.keysNeeded() {
		return nil
	}
	if err := d.downloadFiles(ctx, d.leaderKeys.Runs); err != nil {
		return err
	}
	d.log.Keys = d.leaderKeys
	return nil
}

package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// This file finds the files of earlier runs that have become corrupt, and downloads them again.

// Each run continues to verify where the previous one stopped. It reads as much as it takes to get
// through the backup once per verifyInterval, and at least verifyBytesMin.
const (
	verifyInterval = 7 * 24 * time.Hour
	verifyBytesMin = 256 << 20
)

var errNotInCluster = errors.New("the leader no longer has the same content")

// logFile is a segment, a prefix file or a key run of the backup.
type logFile struct {
	name      string
	group     raftid.Group
	content               // has no checksum if immutable is set
	immutable prefix.File // zero for a segment
}

func (l *storedLog) files() (files []logFile) {
	for _, s := range l.Segments {
		files = append(files, logFile{name: segmentName(l.Group, s), group: l.Group, content: s.content})
	}
	for _, f := range l.immutableFiles() {
		files = append(files, logFile{
			name:      prefixFileName(l.Group, f),
			group:     l.Group,
			content:   content{Bytes: f.Bytes},
			immutable: f,
		})
	}
	return files
}

// filesToVerify returns the files that a run verifies if it follows m and starts at now.
func (m *manifest) filesToVerify(now time.Time) []logFile {
	var files []logFile
	for _, l := range m.allLogs() {
		files = append(files, l.files()...)
	}
	slices.SortFunc(files, func(a, b logFile) int { return strings.Compare(a.name, b.name) })

	next := max(slices.IndexFunc(files, func(f logFile) bool { return f.name > m.Verified }), 0)
	files = slices.Concat(files[next:], files[:next])

	fraction := min(float64(now.Sub(m.Started))/float64(verifyInterval), 1)
	due := max(int64(fraction*float64(m.summary().Bytes)), verifyBytesMin)
	for i, f := range files {
		due -= f.Bytes
		if due <= 0 {
			return files[:i+1]
		}
	}
	return files
}

// verify reads a part of the previous backup's files, and notes the corrupt ones for the
// downloaders.
func (r *run) verify(ctx context.Context, previous *manifest) error {
	files := previous.filesToVerify(r.next.Started)
	if len(files) > 0 {
		r.next.Verified = files[len(files)-1].name
	}

	return forEach(ctx, len(files), func(ctx context.Context, i int) error {
		err := r.dir.verifyFile(ctx, files[i])
		if isDamage(err) {
			r.prefixFiles.Delete(files[i].name)
			r.corrupt.Store(files[i].name, false)
			return nil
		}
		return err
	})
}

// verifyFile reads a file from the disk, not the page cache, and returns ErrCorrupt unless it is
// intact.
func (d directory) verifyFile(ctx context.Context, f logFile) (err error) {
	file, err := d.fs.Open(d.file(f.name))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	file.DropCache(0, f.Bytes)
	if f.immutable != (prefix.File{}) {
		return d.readFile(ctx, f.group, f.immutable, &Progress{}, io.Discard)
	}
	in := &checkedReader{ctx: ctx, in: io.NewSectionReader(file, 0, f.Bytes), progress: &Progress{}}
	return in.checkRest(d.file(f.name), f.content, nil)
}

// isCorrupt reports whether verify has found a file corrupt, and it was not downloaded again since.
func (r *run) isCorrupt(name string) bool {
	repaired, found := r.corrupt.Load(name)
	return found && repaired == false
}

// checkRepaired returns ErrCorrupt if a log still has a corrupt file. cause, which may be nil, is
// the error that has ended the download.
func (r *run) checkRepaired(l *storedLog, cause error) error {
	for _, f := range l.files() {
		if r.isCorrupt(f.name) {
			return errors.Join(fmt.Errorf("%w: %s does not match its checksum, and could not be copied again", ErrCorrupt, r.dir.file(f.name)), cause)
		}
	}
	return nil
}

// corruptFiles returns the sorted names of the files that verify has found corrupt.
func (r *run) corruptFiles() (names []string) {
	for name := range r.corrupt.Range {
		names = append(names, fmt.Sprint(name))
	}
	slices.Sort(names)
	return names
}

// replace gives a file the content that fill writes. A crash or an error leaves the old content or
// the new, so the file may be one that the manifest lists.
func (r *run) replace(name string, fill func(vfs.File) error) error {
	temporary := r.dir.file(name + temporarySuffix)
	file, err := r.dir.create(temporary)
	if err != nil {
		return err
	}

	if err = fill(file); err == nil {
		err = file.SyncData()
	}
	if closeErr := file.Close(); closeErr != nil {
		return closeErr
	}

	if err == nil {
		err = r.FS.Rename(temporary, r.dir.file(name))
	}
	if err == nil {
		r.corrupt.CompareAndSwap(name, false, true)
	}
	return err
}

// replaceCorruptStart replaces a corrupt first segment if the leader's log starts inside it, at the
// index start. The leader may have erased the earlier entries, so repairSegments could not download
// the whole segment again.
func (d *downloader) replaceCorruptStart(ctx context.Context, start raftid.Index) error {
	l := &d.log
	first := l.Segments[0]
	end := l.segmentEnd(0)
	startsInside := start > first.Start.Index+1 && start <= end.Index
	if !d.isCorrupt(segmentName(l.Group, first)) || !startsInside {
		return nil
	}

	rest := downloader{run: d.run, id: d.id, node: d.node, leaderKeys: d.leaderKeys, log: storedLog{Group: l.Group}}
	err := rest.beginSegment(ctx, start)
	if err == nil {
		err = rest.downloadUpTo(ctx, end.Index)
	}
	if err := cmp.Or(rest.closeSegment(), d.closeSegment(), err); err != nil {
		return err
	}
	if rest.log.End != end {
		return errNotInCluster
	}

	l.Segments = slices.Concat(rest.log.Segments, l.Segments[1:])
	d.downloadedFiles++
	return nil
}

// repairSegments downloads the corrupt segments of the log again.
func (d *downloader) repairSegments(ctx context.Context) error {
	for i, s := range d.log.Segments {
		name := segmentName(d.log.Group, s)
		if !d.isCorrupt(name) {
			continue
		}

		// The open segment may be the file that is about to be replaced.
		if err := d.closeSegment(); err != nil {
			return err
		}

		last := d.log.segmentEnd(i).Index
		download := func(file vfs.File) error { return d.downloadSegmentAgain(ctx, s, last, file) }
		if err := d.replace(name, download); err != nil {
			return err
		}
		d.downloadedFiles++
	}
	return nil
}

// downloadSegmentAgain writes a segment that ends with entry last to file. It fails unless the
// result has the checksum that the manifest lists.
func (d *downloader) downloadSegmentAgain(ctx context.Context, s segment, last raftid.Index, file vfs.File) error {
	var written content
	write := func(b []byte) error {
		_, err := file.WriteAt(b, written.Bytes)
		written.add(b)
		d.Progress.Bytes.Add(int64(len(b)))
		return err
	}

	snapshot, err := d.snapshotOf(ctx, s)
	if err == nil {
		err = write(withLength(snapshot))
	}

	for at := s.Start; err == nil && at.Index < last; {
		var entries adminapi.Chunk
		entries, err = d.read(ctx, adminapi.ReadLogArguments{From: uint64(at.Index + 1), To: uint64(last)})
		if entries.Gone {
			return errNotInCluster
		}
		if err == nil {
			_, err = at.advanceOver(entries.Data)
		}
		if err == nil {
			err = write(entries.Data)
		}
	}

	if err == nil && written != s.content {
		return errNotInCluster
	}
	return err
}

// snapshotOf returns the encoded snapshot of a corrupt segment. It prefers the file's own, which
// has a separate checksum, because each replica takes its snapshots at other entries.
func (d *downloader) snapshotOf(ctx context.Context, s segment) ([]byte, error) {
	if own, err := d.dir.readSnapshot(segmentName(d.log.Group, s), s); err == nil {
		return own.AppendTo(nil), nil
	}

	encoded, err := d.read(ctx, adminapi.ReadLogArguments{From: uint64(s.Start.Index + 1), Snapshot: true})
	if encoded.Gone {
		return nil, errNotInCluster
	}
	return encoded.Data, err
}

func (d directory) readSnapshot(name string, s segment) (snapshot.Snapshot, error) {
	file, err := d.fs.Open(d.file(name))
	if err != nil {
		return snapshot.Snapshot{}, err
	}
	snap, err := decodeSnapshot(io.NewSectionReader(file, 0, s.Bytes), s)
	return snap, errors.Join(err, file.Close())
}

// withLength returns a snapshot as a segment starts with it.
func withLength(snapshot []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(snapshot))), snapshot...)
}

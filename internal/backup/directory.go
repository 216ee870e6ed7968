package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Errors for an unusable directory. They are returned wrapped, with details.
var (
	// ErrInUse means that another process has locked the directory.
	ErrInUse = errors.New("directory is in use by another process")
	// ErrNewerFormat means that a newer version wrote the backup, or runs the cluster.
	ErrNewerFormat = errors.New("a newer version of oncemq is needed")
	// ErrCorrupt means that the backup is corrupt or incomplete.
	ErrCorrupt = errors.New("backup is corrupt or incomplete")
	// ErrDiverged means that the backup has data that the cluster has lost.
	ErrDiverged = errors.New("the backup has data that the cluster has lost")
)

// Names in a backup directory. A data directory has the same lock file.
const (
	lockName          = "LOCK"
	manifestName      = "manifest"
	temporarySuffix   = ".tmp"
	manifestTemporary = manifestName + temporarySuffix
	filesName         = "files"
	// firstRunName exists from before the first run's first file until it has a manifest.
	firstRunName = "first-run"
	// lostAndFound is in the root of an otherwise empty file system.
	lostAndFound = "lost+found"
)

// wholeBytesMax limits what is read into memory at once: the manifest, the metadata or a snapshot.
const wholeBytesMax = 1 << 30

// ownFile matches the names in filesName that a run may remove.
var ownFile = regexp.MustCompile(`^(\d{20}\.metadata|[0-9a-f]{16}-(\d{20}\.segment|[0-9a-f]{64}\.(prefix|keys))(\.tmp)?)$`)

// directory is a backup directory.
type directory struct {
	fs   vfs.FS
	path string
}

func (d directory) join(name string) string { return filepath.Join(d.path, name) }

func (d directory) file(name string) string { return filepath.Join(d.path, filesName, name) }

// list is FS.List for a directory that may be missing.
func list(fsys vfs.FS, dir string) ([]string, error) {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return names, err
}

func lock(fsys vfs.FS, dir string) (io.Closer, error) {
	held, err := fsys.Lock(filepath.Join(dir, lockName))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, fmt.Errorf("%w, which has locked %s", ErrInUse, filepath.Join(dir, lockName))
	}
	return held, err
}

// checkOwn rejects a directory with anything but the files of a backup.
func (d directory) checkOwn() error {
	names, err := list(d.fs, d.path)
	isBackup := slices.Contains(names, manifestName) && slices.Contains(names, filesName)
	if err != nil || isBackup {
		return err
	}

	foreign := slices.DeleteFunc(names, func(name string) bool {
		return name == lockName || name == manifestTemporary || name == filesName || name == firstRunName || name == lostAndFound
	})
	if len(foreign) == 0 {
		if names, err = list(d.fs, d.join(filesName)); err != nil {
			return err
		}
		foreign = slices.DeleteFunc(names, ownFile.MatchString)
	}

	if len(foreign) > 0 {
		return fmt.Errorf("the directory is neither empty nor a backup (it has %q): use an empty directory", foreign[0])
	}
	return nil
}

// markFirstRun records that the files of a directory without a manifest may be removed. It returns
// ErrCorrupt if there are files without firstRunName, because they are a backup that has lost its
// manifest. The caller must sync the directory.
func (d directory) markFirstRun() error {
	names, err := d.fs.List(d.path)
	if err != nil || slices.Contains(names, firstRunName) {
		return err
	}

	if names, err = d.fs.List(d.join(filesName)); err != nil {
		return err
	}
	if len(names) > 0 {
		return fmt.Errorf("%w: %s is missing, and the files in %s may be the only copy of their records", ErrCorrupt, d.join(manifestName), d.join(filesName))
	}
	return d.write(d.join(firstRunName), nil)
}

// checkIsBackup rejects a directory without a manifest.
func (d directory) checkIsBackup() error {
	names, err := d.fs.List(d.path)
	switch {
	case err != nil || slices.Contains(names, manifestName):
		return err
	case slices.Contains(names, filesName):
		return fmt.Errorf("%w: there is no manifest: it was removed, or no run of `oncemq backup` has completed", ErrCorrupt)
	}
	return errors.New("not a backup: expected a directory that `oncemq backup` wrote")
}

// requireManifest is readManifest for a directory that must have one.
func (d directory) requireManifest() (*manifest, error) {
	m, err := d.readManifest()
	if err == nil && m == nil {
		err = fmt.Errorf("%w: the manifest is missing", ErrCorrupt)
	}
	return m, err
}

// readManifest returns nil if there is none.
func (d directory) readManifest() (*manifest, error) {
	text, err := d.readWhole(d.join(manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return decodeManifest(text)
}

func (d directory) readWhole(path string) (_ []byte, err error) {
	file, err := d.fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	if size > wholeBytesMax {
		return nil, fmt.Errorf("%w: %s is too large: %d bytes", ErrCorrupt, path, size)
	}

	whole := make([]byte, size)
	_, err = io.ReadFull(io.NewSectionReader(file, 0, size), whole)
	return whole, err
}

// create creates a file in place of any that an earlier attempt has left.
func (d directory) create(path string) (vfs.File, error) {
	if err := d.remove(path); err != nil {
		return nil, err
	}
	return d.fs.Create(path)
}

// remove removes a file if it exists.
func (d directory) remove(path string) error {
	if err := d.fs.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// write creates a file and syncs its content.
func (d directory) write(path string, whole []byte) error {
	file, err := d.create(path)
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(whole, 0); err == nil {
		err = file.SyncData()
	}
	return errors.Join(err, file.Close())
}

// stage makes everything durable that m lists, and m itself under a temporary name. The content of
// the other files must be durable already.
func (d directory) stage(m *manifest, metadataBody []byte) error {
	m.Metadata.add(metadataBody)
	if err := d.write(d.file(metadataName(m.Run)), metadataBody); err != nil {
		return err
	}
	if err := d.fs.SyncDir(d.join(filesName)); err != nil {
		return err
	}
	return d.stageManifest(m)
}

// stageManifest writes m under a temporary name.
func (d directory) stageManifest(m *manifest) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	if len(text) > wholeBytesMax { // no restore would read it
		return fmt.Errorf("the manifest is too large: %d bytes", len(text))
	}
	return d.write(d.join(manifestTemporary), text)
}

// commit replaces the manifest with the staged one. After an error either may be in effect.
func (d directory) commit() error {
	if err := d.fs.Rename(d.join(manifestTemporary), d.join(manifestName)); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// checkSizes calls longer for each listed file that has additional bytes. It returns ErrCorrupt if
// one is missing or too short.
func (d directory) checkSizes(listed map[string]content, longer func(file vfs.File, listed int64) error) error {
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		file, err := d.fs.Open(d.file(name))
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %s is missing", ErrCorrupt, d.file(name))
		} else if err != nil {
			return err
		}
		size, err := file.Size()
		want := listed[name].Bytes
		if err == nil && size < want {
			err = fmt.Errorf("%w: %s has %d bytes, expected %d", ErrCorrupt, d.file(name), size, want)
		} else if err == nil && size > want {
			err = longer(file, want)
		}

		if err = errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// checkDeletedSizes is checkSizes for the files of deleted topics. Its error names the topic.
func (d directory) checkDeletedSizes(topics []deletedTopic) error {
	for _, t := range topics {
		if err := d.checkSizes(filesOf(t.Logs), ignoreExcess); err != nil {
			return &DeletedTopicError{Topic: t.String(), err: err}
		}
	}
	return nil
}

// ignoreExcess lets checkSizes accept the bytes that an interrupted run has appended.
func ignoreExcess(vfs.File, int64) error { return nil }

// removeUnlisted durably removes the files that the durable manifest m, which may be nil, does not list.
func (d directory) removeUnlisted(m *manifest) error {
	names, err := d.fs.List(d.join(filesName))
	if err != nil {
		return err
	}

	listed := m.files()
	for _, name := range names {
		if _, keep := listed[name]; !keep && ownFile.MatchString(name) {
			if err := d.fs.Remove(d.file(name)); err != nil {
				return err
			}
		}
	}
	return d.fs.SyncDir(d.join(filesName))
}

// sweep removes the files and bytes that the durable manifest m, which may be nil, does not list.
func (d directory) sweep(m *manifest) error {
	if err := d.checkSizes(m.files(), vfs.File.Truncate); err != nil {
		return err
	}
	if err := d.removeUnlisted(m); err != nil {
		return err
	}

	if err := d.remove(d.join(manifestTemporary)); err != nil || m == nil {
		return err
	}

	// The mark of a first run stays until there is a manifest. Without either, the next run would
	// take leftover files for a backup that has lost its manifest.
	if err := d.remove(d.join(firstRunName)); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

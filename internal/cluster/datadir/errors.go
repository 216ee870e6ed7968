package datadir

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// Errors for an unusable data directory. They are returned wrapped, with details.
var (
	// ErrInUse means that another process has locked the data directory.
	ErrInUse = errors.New("data directory is in use by another process")
	// ErrNewerFormat means that a newer version wrote the data directory.
	ErrNewerFormat = errors.New("data directory has a newer format")
	// ErrCorrupt means that the data directory is corrupt. Nothing was changed.
	ErrCorrupt = bootstrap.ErrCorrupt
)

// Classify wraps err in ErrInUse, ErrNewerFormat or ErrCorrupt if one applies, so that callers can
// tell whether a retry is useful.
func Classify(err error) error {
	if lock, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, vfs.ErrLocked) {
		return fmt.Errorf("%w, which has locked %s", ErrInUse, lock.Path)
	}
	if IsNewer(err) {
		return fmt.Errorf("%w: %w", ErrNewerFormat, err)
	}
	if IsCorruption(err) && !errors.Is(err, ErrCorrupt) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// IsNewer reports whether err means that a newer release has written the data.
func IsNewer(err error) bool {
	return isA[*seglog.NewerFormatError](err) || isA[*seglog.FormatError](err) || errors.Is(err, raftgroup.ErrNewerLog) ||
		errors.Is(err, metadata.ErrNewerVersion) || errors.Is(err, bootstrap.ErrNewerFormat) || errors.Is(err, dedupe.ErrUnknownRules)
}

// IsCorruption reports whether err means that stored data differs from what was written.
func IsCorruption(err error) bool {
	return errors.Is(err, ErrCorrupt) ||
		isA[*statefile.CorruptionError](err) || isA[*snapshot.CorruptionError](err) ||
		isA[*seglog.CorruptionError](err) || isA[*seglog.IdentityError](err) || IsCorruptWAL(err)
}

// IsCorruptWAL reports whether err is corruption in the write-ahead log.
func IsCorruptWAL(err error) bool { return isA[*wal.CorruptionError](err) }

// IsUnreadable reports whether err is corruption that the disk has detected, and that may therefore be
// transient: a failed read of any file, or any failed call on a partition's files (see
// raftlog.Config.Blame).
func IsUnreadable(err error) bool {
	fault := vfs.AsFault(err)
	return fault != nil && (fault.Op == "read" || IsCorruption(err))
}

// IsDiskFull reports whether a retry may succeed once there is space. That is never so after a
// failed sync, whatever its cause.
func IsDiskFull(err error) bool {
	return (errors.Is(err, vfs.ErrDiskFull) || vfs.IsDiskFull(err)) && !errors.Is(err, vfs.ErrSync)
}

func isA[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Names in a data directory.
const (
	groupsName  = "groups"
	statePrefix = "state-"
	// stagingName is the directory in which the state file is built.
	stagingName = "restoring"
)

const (
	// skippedTerms puts the restored leader epochs above those that clients have seen since the
	// backup, so that clients accept the new metadata and detect the truncation.
	skippedTerms = 1000
	termMax      = math.MaxInt32 - 2*skippedTerms
	// appendBytes is how much a groupWriter collects for one write.
	appendBytes = 1 << 20
)

// restoredReplica is the only member of every restored Raft group.
var restoredReplica = metadata.ReplicaID(metadata.RestoredNode, metadata.FirstIncarnation)

// target is a data directory that is being restored.
type target struct {
	fs      vfs.FS
	dir     string
	lock    io.Closer
	cluster [16]byte
	state   *statefile.File // in stagingName
}

// openTarget creates and locks an empty data directory.
func openTarget(fsys vfs.FS, dir string) (*target, error) {
	t := &target{fs: fsys, dir: dir}
	err := t.checkEmpty()
	if err == nil {
		err = fsys.MkdirAll(dir)
	}
	if err == nil {
		t.lock, err = lock(fsys, dir)
	}
	if err != nil {
		return nil, err
	}

	if err := t.checkEmpty(); err != nil { // another process may have come first
		return nil, errors.Join(err, t.lock.Close())
	}
	return t, nil
}

// contents returns the names that make the directory not empty.
func (t *target) contents() ([]string, error) {
	names, err := list(t.fs, t.dir)
	return slices.DeleteFunc(names, func(name string) bool { return name == lockName || name == lostAndFound }), err
}

func (t *target) checkEmpty() error {
	switch names, err := t.contents(); {
	case err != nil || len(names) == 0:
		return err
	case slices.Contains(names, stagingName) && !slices.ContainsFunc(names, isState):
		return fmt.Errorf("%s holds a restore that is running or was interrupted: empty it, or use another directory", t.dir)
	default:
		return fmt.Errorf("%s is not empty (it has %q): restore into an empty directory", t.dir, names[0])
	}
}

func isState(name string) bool { return strings.HasPrefix(name, statePrefix) }

func (t *target) staging() string { return filepath.Join(t.dir, stagingName) }

func (t *target) groupDir(g raftid.Group) string {
	return filepath.Join(t.dir, groupsName, fmt.Sprintf("%016x", uint64(g)))
}

// begin creates the identity of a new cluster and returns its disk ID.
func (t *target) begin(ctx context.Context, random io.Reader, boot [16]byte) (disk metadata.ID, err error) {
	// The metadata group's directory comes first, so that no broker takes the directory for a new one.
	err = errors.Join(t.fs.MkdirAll(t.groupDir(0)), t.fs.MkdirAll(t.staging()))
	if err == nil {
		err = vfs.SyncDirAndParents(t.fs, filepath.Join(t.dir, groupsName))
	}
	if err != nil {
		return disk, err
	}

	identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
		FS:     t.fs,
		Dir:    t.dir,
		Random: random,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		err = identity.Bootstrap(ctx, nil)
	}
	if err == nil {
		err = identity.MarkStarted()
	}
	if err != nil {
		return disk, err
	}

	t.cluster = identity.Cluster()
	node := statefile.NodeIdentity{Cluster: t.cluster, Node: metadata.RestoredNode}
	t.state, err = statefile.Create(t.fs, t.staging(), node, boot)
	return identity.Disk(), err
}

// commit moves the state file into place, after which a broker can start. All data must be verified
// and durable by then.
func (t *target) commit() error {
	_, err := t.state.SyncAll()
	err = errors.Join(err, t.state.Close())
	t.state = nil
	if err == nil {
		err = t.fs.SyncDir(filepath.Join(t.dir, groupsName))
	}
	if err != nil {
		return err
	}

	names, err := t.fs.List(t.staging())
	if err != nil {
		return err
	}
	states := slices.DeleteFunc(names, func(name string) bool { return !isState(name) || strings.HasSuffix(name, ".tmp") })
	newest := states[len(states)-1]

	if err := t.fs.Rename(filepath.Join(t.staging(), newest), filepath.Join(t.dir, newest)); err != nil {
		return err
	}
	if err := t.fs.SyncDir(t.dir); err != nil {
		return err
	}

	return errors.Join(removeAll(t.fs, t.staging()), t.fs.SyncDir(t.dir))
}

// close unlocks the directory, after emptying it if the restore has failed.
func (t *target) close(failed bool) (err error) {
	if t.state != nil {
		_ = t.state.Close() // the restore has failed, and the file is removed
	}
	if failed {
		err = t.empty()
	}
	return errors.Join(err, t.lock.Close())
}

// empty removes the state file first and the Raft groups last, so that no broker starts on the
// rest.
func (t *target) empty() error {
	names, err := t.contents()
	rank := func(name string) int {
		switch {
		case isState(name):
			return 0
		case name != groupsName:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(names, func(a, b string) int { return rank(a) - rank(b) })

	// Each removal is synced, so that the order also holds after a crash.
	for i := 0; err == nil && i < len(names); i++ {
		if err = removeAll(t.fs, filepath.Join(t.dir, names[i])); err == nil {
			err = t.fs.SyncDir(t.dir)
		}
	}
	if err != nil {
		return fmt.Errorf("remove the incomplete restore: %w", err)
	}
	return nil
}

func removeAll(fsys vfs.FS, path string) error {
	if fsys.Remove(path) == nil {
		return nil
	}
	names, err := fsys.List(path)
	for i := 0; err == nil && i < len(names); i++ {
		err = removeAll(fsys, filepath.Join(path, names[i]))
	}
	if err != nil {
		return err
	}
	return fsys.Remove(path)
}

// groupWriter is the logVisitor that writes a Raft group as if restoredReplica had always been its
// only member. Indexes, terms and offsets stay the same.
type groupWriter struct {
	*target
	id       seglog.Identity // without cluster and replica
	logStart batch.Offset
	log      *seglog.Log
	term     batch.Term
	pending  []seglog.Entry
	bytes    int // of pending
}

func (w *groupWriter) snapshot(snap snapshot.Snapshot) (err error) {
	dir := w.groupDir(w.id.Group)
	if w.log == nil {
		w.id.Cluster = w.cluster
		w.id.Replica = restoredReplica
		if err = w.fs.MkdirAll(dir); err == nil {
			w.log, err = seglog.Create(seglog.Config{FS: w.fs, Dir: dir, Identity: w.id}, snap.Index+1, snap.Term, snap.NextOffset)
		}
	} else if err = w.flush(); err == nil {
		err = w.log.Roll()
	}
	if err != nil {
		return err
	}

	w.term = snap.Term
	snap.Cluster = w.cluster
	snap.Group = w.id.Group
	snap.Members = snapshot.Members{Voters: []uint64{uint64(restoredReplica)}}
	snap.LogStart = min(w.logStart, snap.NextOffset)
	return snapshot.Write(w.fs, dir, snap)
}

func (w *groupWriter) entry(e seglog.Entry) error {
	// The old cluster's members must not return. An empty entry keeps the later indexes the same.
	if e.Kind == seglog.KindConfChange || e.Kind == seglog.KindConfChangeV2 {
		e.Kind = seglog.KindEmpty
		e.Data = nil
	}

	w.term = e.Term
	w.pending = append(w.pending, e)
	w.bytes += batch.HeaderSize + len(e.Data)
	if w.bytes < appendBytes {
		return nil
	}
	return w.flush()
}

func (w *groupWriter) flush() error {
	err := w.log.Append(w.pending)
	clear(w.pending)
	w.pending = w.pending[:0]
	w.bytes = 0
	return err
}

// finish closes the log. Unless err is set, it makes the log durable and records the replica first.
func (w *groupWriter) finish(err error) error {
	if w.log == nil {
		return err
	}
	if err == nil {
		err = w.flush()
	}
	if err == nil {
		err = w.log.Sync()
	}
	if err == nil {
		err = w.state.CreateReplica(w.id.Group, restoredReplica, uint64(w.term)+skippedTerms)
	}
	if err == nil {
		_, err = w.state.SetRecoveryPoint(w.id.Group, w.log.End())
	}
	return errors.Join(err, w.log.Close())
}

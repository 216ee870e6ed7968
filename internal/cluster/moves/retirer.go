package moves

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// asideFormat names the directory of a replica that is set aside, by Raft group and
	// incarnation.
	asideFormat = "%016x.aside-%d"
	// sweepInterval is how often the removal of those directories is retried.
	sweepInterval = time.Minute
)

// errUnknownReplica means that the metadata neither wants a local replica nor has given it up.
var errUnknownReplica = errors.New("the metadata does not know the local replica")

// RetirerConfig is what a Retirer needs. All fields are required.
type RetirerConfig struct {
	Dir           *datadir.Dir
	Metadata      Metadata
	Up            func(node int32) bool
	Verifications *Verifications
	Gate          *copyspace.Gate
	// CopyRoom is diskspace.Monitor.CopyRoom.
	CopyRoom func() int64
	Logger   *slog.Logger
}

// Retirer disposes of the files of replicas whose topic still exists.
//
// Such a replica leaves this node in one of two ways. With a tombstone in the metadata, its files
// are deleted. If it is rebuilt, they are set aside until it has one, or until its successor needs
// their space. The state file keeps the replica's ID either way, for as long as the topic exists,
// so no start opens or creates that replica again, however old its metadata is.
type Retirer struct {
	cfg      RetirerConfig
	hasAside atomic.Bool   // a directory may be set aside
	sweepDue chan struct{} // capacity 1

	rebuilt, removed atomic.Int64
}

// NewRetirer returns a Retirer that keeps what it sets aside until Run.
func NewRetirer(cfg RetirerConfig) *Retirer {
	return &Retirer{cfg: cfg, sweepDue: make(chan struct{}, 1)}
}

// SetStored takes the names of the Raft groups' directories that an earlier run has left.
func (r *Retirer) SetStored(names []string) { r.hasAside.Store(slices.ContainsFunc(names, isAside)) }

// Rebuilt returns the number of replicas that were set aside for a rebuild.
func (r *Retirer) Rebuilt() int64 { return r.rebuilt.Load() }

// Removed returns the number of replicas that were deleted after they had left their partition.
func (r *Retirer) Removed() int64 { return r.removed.Load() }

// Retire disposes of the files of a slot's closed replica, unless its ID is next. next is 0 if the
// node is to have none.
func (r *Retirer) Retire(ctx context.Context, slot localreplicas.Slot, next raftid.Replica) error {
	recorded, _ := r.cfg.Dir.State.Group(slot.Group())
	cfg := r.cfg.Dir.GroupConfig(slot.Group(), slot.Topic().ID, slot.Index())

	switch {
	case recorded.Live && recorded.Replica != next:
		return r.retireRecorded(ctx, slot.ID(), cfg)
	case !recorded.Live && next == 0: // a crash may have interrupted its creation
		return raftlog.DeleteGroups(ctx, []raftlog.Config{cfg})[0]
	}
	return nil
}

// retireRecorded deletes a closed replica or sets it aside, as the metadata says.
func (r *Retirer) retireRecorded(ctx context.Context, id metadata.PartitionID, cfg raftlog.Config) error {
	view, err := r.cfg.Metadata.LatestView()
	if err != nil {
		return err
	}
	topic, exists := view.ByID(id.Topic)
	if !exists {
		return localreplicas.ErrTopicDeleted
	}

	logger := r.cfg.Logger.With("topic", topic.Name, "partition", id.Partition)
	switch moverules.FateOf(view, id, cfg.Identity.Replica) {
	case moverules.Delete:
		err = r.remove(ctx, cfg, logger)
	case moverules.SetAside:
		err = r.setAside(cfg, logger)
	default:
		return fmt.Errorf("%w: %w in %s; not removing it", datadir.ErrCorrupt, errUnknownReplica, cfg.Dir)
	}

	r.requestSweep()
	return err
}

func (r *Retirer) remove(ctx context.Context, cfg raftlog.Config, logger *slog.Logger) error {
	err := raftlog.DeleteGroups(ctx, []raftlog.Config{cfg})[0]
	switch {
	case err == nil:
		r.removed.Add(1)
		logger.Info("deleted replica that has left its partition")
	case datadir.IsDiskFull(err):
		_ = reclaim.ShedIndexes(r.cfg.Dir, cfg.Identity.Group) // the retry reports a bad directory
	case vfs.IsUnreadable(err) && !errors.Is(err, vfs.ErrSync):
		// A later replica of the partition needs the directory's name.
		logger.Warn("failed to delete replica that has left its partition; setting it aside", "error", err)
		if _, err = r.moveAside(cfg); err == nil {
			r.removed.Add(1)
		}
	}
	return err
}

func (r *Retirer) setAside(cfg raftlog.Config, logger *slog.Logger) error {
	dir, err := r.moveAside(cfg)
	if err != nil {
		return err
	}

	r.rebuilt.Add(1)
	logger.Info("set replica aside until it is rebuilt", "dir", dir)
	return nil
}

// moveAside calls raftlog.SetAside, and returns the new directory.
func (r *Retirer) moveAside(cfg raftlog.Config) (string, error) {
	name := fmt.Sprintf(asideFormat, uint64(cfg.Identity.Group), metadata.IncarnationOf(cfg.Identity.Replica))
	dir := filepath.Join(r.cfg.Dir.GroupsDir(), name)

	err := raftlog.SetAside(cfg, dir)
	r.hasAside.Store(true) // the directory may exist even after an error
	return dir, err
}

// parseAside returns the Raft group and incarnation in the name of a directory that was set aside.
func parseAside(name string) (group raftid.Group, incarnation uint32, ok bool) {
	_, err := fmt.Sscanf(name, asideFormat, &group, &incarnation)
	return group, incarnation, err == nil && name == fmt.Sprintf(asideFormat, uint64(group), incarnation)
}

func isAside(name string) bool {
	_, _, ok := parseAside(name)
	return ok
}

// asideReplica is a replica that was set aside.
type asideReplica struct {
	dir   string
	group raftid.Group
	id    raftid.Replica
}

func (r *Retirer) listAside() (list []asideReplica, _ error) {
	dir := r.cfg.Dir
	names, err := dir.FS.List(dir.GroupsDir())
	for _, name := range names {
		if group, incarnation, ok := parseAside(name); ok {
			list = append(list, asideReplica{
				dir:   filepath.Join(dir.GroupsDir(), name),
				group: group,
				id:    metadata.ReplicaID(dir.NodeID(), incarnation),
			})
		}
	}
	return list, err
}

// FindAside returns a replica of a Raft group that was set aside.
func (r *Retirer) FindAside(group raftid.Group) (dir string, replica raftid.Replica, ok bool) {
	if !r.hasAside.Load() {
		return "", 0, false
	}

	list, _ := r.listAside()
	for _, a := range list {
		if a.group == group {
			return a.dir, a.id, true
		}
	}
	return "", 0, false
}

// Wake reports that a placement may have changed. It does not block.
func (r *Retirer) Wake() {
	if r.hasAside.Load() {
		r.requestSweep()
	}
}

func (r *Retirer) requestSweep() { workqueue.Signal(r.sweepDue) }

// Run removes the files that were set aside as their tombstones arrive, until ctx ends.
func (r *Retirer) Run(ctx context.Context) {
	workqueue.Repeat(ctx, sweepInterval, r.sweepDue, func() {
		if !r.hasAside.Load() {
			return
		}
		if err := r.sweep(ctx); err != nil && ctx.Err() == nil {
			r.hasAside.Store(true)
			r.cfg.Logger.Warn("failed to remove files of a rebuilt replica; retrying", "error", err)
		}
	})
}

func (r *Retirer) sweep(ctx context.Context) error {
	// The flag is cleared before the listing, so that a concurrent setAside sets it again.
	r.hasAside.Store(false)
	list, err := r.listAside()
	if err != nil || len(list) == 0 {
		return err
	}

	// It is set before the View is read, so that Wake misses no later tombstone.
	r.hasAside.Store(true)
	view, err := r.cfg.Metadata.LatestView()
	if err != nil {
		return err
	}

	partitions := partitionsByGroup(view)
	var errs []error
	for _, a := range list {
		deleted := view.GroupDeleted(uint64(a.group))
		if recorded, _ := r.cfg.Dir.State.Group(a.group); recorded.Live && recorded.Replica == a.id && !deleted {
			continue // it is still being set aside
		}

		switch id, live := partitions[a.group]; {
		case deleted || live && view.Tombstoned(id, a.id):
			errs = append(errs, raftlog.RemoveAside(r.cfg.Dir.FS, a.dir))
		case live && r.cfg.Gate.Waiting()[a.group] > 0 && r.mayDropEarly(ctx, id, a.id):
			r.cfg.Logger.Warn(
				"deleting the old files of a rebuilt replica to make room; the other replicas are verified",
				"dir", a.dir)
			errs = append(errs, raftlog.RemoveAside(r.cfg.Dir.FS, a.dir))
		}
	}
	return errors.Join(errs...)
}

// mayDropEarly reports whether the files of a lost replica may be deleted before its successor
// votes, and starts the verification that this needs. Those files never serve again, but could be
// an operator's last resort. So a majority of the voters must have read back all their own files
// without a fault.
func (r *Retirer) mayDropEarly(ctx context.Context, id metadata.PartitionID, lost raftid.Replica) bool {
	p, _ := r.cfg.Metadata.View().Placement(id)
	others := slices.DeleteFunc(slices.Clone(p.Voters), func(voter raftid.Replica) bool {
		return slices.Contains(p.Lost, voter) || !r.cfg.Up(voter.Node())
	})
	majority := len(p.Voters)/2 + 1
	if !slices.Contains(p.Lost, lost) || len(others) < majority {
		return false
	}

	// After a recovery, the majority is a single replica. The files then stay unless the new copy
	// can take their place.
	if len(others) == 1 && r.cfg.CopyRoom() < 0 {
		return false
	}

	if len(r.cfg.Verifications.verifiedAmong(ctx, others, id, p.Revision)) < majority {
		return false
	}

	// The confirmation comes last, so that it also covers a change during the verification.
	if r.cfg.Metadata.Confirm(ctx) != nil {
		return false
	}
	current, _ := r.cfg.Metadata.View().Placement(id)
	return current.Revision == p.Revision && slices.Equal(current.Voters, p.Voters)
}

// partitionsByGroup returns the partition that each Raft group stores.
func partitionsByGroup(view *metadata.View) map[raftid.Group]metadata.PartitionID {
	partitions := map[raftid.Group]metadata.PartitionID{}
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			partitions[raftid.Group(p.Group)] = metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
		}
	}
	return partitions
}

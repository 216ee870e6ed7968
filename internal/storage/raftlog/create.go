package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CreateGroup durably writes a new Raft group's snapshot, its first segment and its replica record,
// in that order. Files left by a crash have no record in the state file, were never used, and are
// replaced. A directory that holds entries was used and has lost its record: it is left unchanged,
// and the error is a *seglog.CorruptionError.
//
// After vfs.ErrDiskFull the call may be retried, unless statefile.File.Group already knows the
// group. In that case the next write to the state file completes the creation, and the group can be
// opened.
func CreateGroup(cfg Config, snap snapshot.Snapshot) error {
	if err := createGroup(cfg, snap); err != nil {
		return fmt.Errorf("create group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

func createGroup(cfg Config, snap snapshot.Snapshot) error {
	known, exists := cfg.State.Group(cfg.Identity.Group)
	invariant.Check(!exists || !known.Live, "group %d is created twice", cfg.Identity.Group)
	if err := makeEmptyDir(cfg); err != nil {
		return err
	}
	if err := snapshot.Write(cfg.FS, cfg.Dir, snap); err != nil {
		return err
	}
	segments, err := seglog.Create(cfg.segments(), snap.Index+1, snap.Term, snap.NextOffset)
	if err != nil {
		return err
	}
	if err := segments.Close(); err != nil {
		return err
	}
	if err := cfg.FS.SyncDir(filepath.Dir(cfg.Dir)); err != nil {
		return err
	}
	return cfg.State.CreateReplica(cfg.Identity.Group, cfg.Identity.Replica, uint64(snap.Term))
}

// makeEmptyDir prepares the directory of a new replica, without syncing it.
func makeEmptyDir(cfg Config) error {
	// If a crash undid an earlier replica's tombstone, its intent would take the new files too.
	if err := cfg.State.SyncInterrupted(cfg.Identity.Group); err != nil {
		return err
	}
	if err := removeUnused(cfg); err != nil {
		return err
	}
	return cfg.FS.MkdirAll(cfg.Dir)
}

// removeUnused removes the leftovers of an earlier attempt. Writing the snapshot syncs the
// directory later.
func removeUnused(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := checkUnused(cfg.FS, filepath.Join(cfg.Dir, name)); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// checkUnused rejects a segment that holds more than its header, and the files of a compacted
// prefix, which may hold all of a partition's records.
func checkUnused(fsys vfs.FS, path string) error {
	if prefix.OwnsFile(filepath.Base(path)) {
		return &seglog.CorruptionError{File: path, Detail: "partition was compacted, but the state file has no record of its replica"}
	}
	if !strings.HasSuffix(path, SegmentSuffix) {
		return nil
	}
	file, err := fsys.Open(path)
	if err != nil {
		return err
	}
	size, err := file.Size()
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if size > seglog.HeaderBytes {
		return &seglog.CorruptionError{File: path, Position: seglog.HeaderBytes, Detail: "segment holds entries, but the state file has no record of its replica"}
	}
	return nil
}

const (
	// maxSingleCreations is the number of Raft groups that are created concurrently, each with its
	// own syncs.
	maxSingleCreations = 16
	// minBulkCreations is the number of waiting Raft groups from which they share one sync.
	minBulkCreations = 64
	// bulkSyncTimeout limits the wait for a sync of the whole file system, which also writes the data
	// of other programs. Some hundred Raft groups take about as long with their own syncs.
	bulkSyncTimeout = 3 * time.Second
	// bulkPause is the time without bulk creations after a sync that timed out has ended. Forced
	// writes of other programs' data also delay the syncs of produce requests.
	bulkPause = 10 * time.Second
)

// Creator creates and opens the Raft groups of one data directory. CreateGroup and OpenGroup take
// eight syncs for a group. When many callers wait, a Creator writes all their files, syncs the
// whole file system once, and records them with one more sync. It is safe for concurrent use.
type Creator struct {
	// After is like time.AfterFunc. It must be set.
	After func(time.Duration, func())

	mu      sync.Mutex
	single  int  // creations in progress with their own syncs
	bulk    bool // a bulk creation is in progress
	paused  bool // see bulkPause
	waiting []*creation
}

// creation is one call of Create.
type creation struct {
	cfg Config
	// start lets the caller proceed: alone if the value is nil, and otherwise by creating these
	// groups in bulk. It is closed when another caller's bulk creation has ended.
	start chan []*creation
	// alone is set if the group is not to be created in bulk. log and err are the result.
	alone bool
	log   *Log
	err   error
}

// Create does what CreateGroup and OpenGroup do, from cfg.InitialSnapshot, and fails like them. The
// number of concurrent calls limits the size of a bulk creation.
func (c *Creator) Create(cfg Config) (*Log, error) {
	_, known := cfg.State.Group(cfg.Identity.Group)
	own := &creation{cfg: cfg, alone: known}
	for own.log == nil && own.err == nil {
		own.start = make(chan []*creation, 1)
		c.update(func() { c.waiting = append(c.waiting, own) })
		switch batch, chosen := <-own.start; {
		case batch != nil:
			c.createInBulk(batch)
			c.update(func() { c.bulk = false })
			for _, other := range batch[1:] {
				close(other.start)
			}
		case chosen:
			own.err = CreateGroup(cfg, *cfg.InitialSnapshot)
			if own.err == nil {
				own.log, _, own.err = OpenGroup(cfg)
			}
			c.update(func() { c.single-- })
		}
	}
	return own.log, own.err
}

// update runs change under the mutex, and then starts the waiting creations that can start. While a
// bulk creation runs, new callers gather for the next.
func (c *Creator) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	if c.bulk {
		return
	}
	if len(c.waiting) >= minBulkCreations && !c.paused && !c.waiting[0].alone {
		c.waiting[0].start <- c.waiting
		c.waiting, c.bulk = nil, true
	}
	for ; len(c.waiting) > 0 && c.single < maxSingleCreations; c.single++ {
		c.waiting[0].start <- nil
		c.waiting[0], c.waiting = nil, c.waiting[1:]
	}
}

// createInBulk writes the files of all groups, syncs them, and then records the replicas. A group
// whose files fail gets no result and is created alone, which replaces them and finds the cause.
func (c *Creator) createInBulk(batch []*creation) {
	first := batch[0].cfg
	syncAll := vfs.BulkSync(first.FS, filepath.Dir(first.Dir))
	var replicas []statefile.NewReplica
	for _, g := range batch {
		if !g.alone && syncAll != nil {
			g.log, _ = createUnsynced(g.cfg)
		}
		g.alone = true
		if g.log != nil {
			replicas = append(replicas, statefile.NewReplica{Replica: g.cfg.replica(), Term: uint64(g.log.snap.Term)})
		}
	}
	var err error
	if syncAll != nil && c.syncInTime(syncAll) && len(replicas) > 0 {
		if err = first.State.CreateReplicas(replicas); err == nil {
			return
		}
	}
	for _, g := range batch {
		if g.log == nil {
			continue
		}
		_ = g.log.Close() // nothing in it was used
		g.log = nil
		if err != nil {
			g.err = fmt.Errorf("create group %d: %w", g.cfg.Identity.Group, vfs.WrapDiskFull(err))
		}
	}
}

// syncInTime reports whether syncAll succeeds within bulkSyncTimeout. A slower sync cannot be
// interrupted, so it runs on, and bulk creation pauses.
func (c *Creator) syncInTime(syncAll func() error) bool {
	result, timeout := make(chan error), make(chan struct{})
	c.After(bulkSyncTimeout, func() { close(timeout) })
	go func() {
		select {
		case result <- syncAll():
		case <-timeout:
			c.After(bulkPause, func() { c.update(func() { c.paused = false }) })
		}
	}()
	select {
	case err := <-result:
		return err == nil
	case <-timeout:
		c.update(func() { c.paused = true })
		return false
	}
}

// createUnsynced writes a new Raft group's files without syncing them, and returns its log.
func createUnsynced(cfg Config) (*Log, error) {
	snap := *cfg.InitialSnapshot
	if err := makeEmptyDir(cfg); err != nil {
		return nil, err
	}
	file, err := cfg.FS.Create(snapshot.Path(cfg.Dir, snap.Index))
	if err != nil {
		return nil, err
	}
	_, err = file.WriteAt(snap.AppendTo(nil), 0)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	segments, err := seglog.CreateUnsynced(cfg.segments(), snap.Index+1, snap.Term, snap.NextOffset)
	if err != nil {
		return nil, err
	}
	l := &Log{
		prefix: prefix.New(cfg.prefix()),
		cfg:    cfg, group: cfg.Identity.Group, segments: segments, snap: snap,
		applied: snap.Index, ringBase: snap.Index, logStart: snap.LogStart,
		hard: &pb.HardState{Term: new(uint64(snap.Term)), Vote: new(uint64(0)), Commit: new(uint64(snap.Index))},
	}
	l.snapshots.indexes = []raftid.Index{snap.Index}
	return l, nil
}

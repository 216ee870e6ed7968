package bootstrap

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// IdentityConfig configures OpenIdentity.
type IdentityConfig struct {
	FS     vfs.FS
	Dir    string    // the data directory, locked by the caller
	Random io.Reader // cryptographically secure
	// Self is this node's peer address as host:port, or "" without a peer listener.
	Self string
	// Founders are the peer addresses of the nodes that create the cluster, and a founder's ID is
	// its position, from 1. The list is the same on all founders, and cannot change at version 1.
	Founders []string
	// Join are peer addresses at which to look for an existing cluster. A blank node that is not in
	// Founders needs them.
	Join []string
	// Node, unless 0, is the ID that this node must have or get.
	Node uint32
	// ClusterID, if set, is the only cluster that a blank node joins. It creates none.
	ClusterID string
	// OldestVersion makes a new cluster start at metadata.VersionMin.
	OldestVersion bool
	// Admit decides on the application of another node. Its errors are sent to the applicant, which
	// gives up on ErrJoin, ErrEmptied or a lasting ErrNodeRunning, and otherwise applies again.
	Admit func(Application) (Admission, error)
	// MayFound, if set, is asked before a blank founder creates a cluster or helps to. Bootstrap fails
	// with its refusal.
	MayFound func() identityrules.Decision
	Logger   *slog.Logger
	// OnWaiting, if set, is called after each round of Bootstrap with what it waits for.
	OnWaiting func(reason string)
}

// position returns this node's position in Founders, from 1, or 0.
func (cfg *IdentityConfig) position() uint32 { return uint32(slices.Index(cfg.Founders, cfg.Self) + 1) }

// hasSeeds reports whether the configuration names other nodes.
func (cfg *IdentityConfig) hasSeeds() bool { return len(cfg.Founders)+len(cfg.Join) > 0 }

func (cfg *IdentityConfig) mayFound() identityrules.Decision {
	if cfg.MayFound == nil {
		return identityrules.Decision{}
	}
	return cfg.MayFound()
}

// version returns the highest version at which this node creates a cluster.
func (cfg *IdentityConfig) version() int {
	if cfg.OldestVersion {
		return versionMin
	}
	return versionMax
}

func (cfg *IdentityConfig) check() error {
	if len(cfg.Founders) > 0 {
		if err := checkFounders(cfg.Founders); err != nil {
			return fmt.Errorf("%w: %w", ErrFounders, err)
		}
		if cfg.position() == 0 && len(cfg.Join) == 0 {
			return fmt.Errorf("%w: this node's address %s is not in %s", ErrFounders, cfg.Self, formatFounders(cfg.Founders))
		}
	}
	if len(cfg.Join) == 0 {
		return nil
	}
	for _, address := range append([]string{cfg.Self}, cfg.Join...) {
		if err := checkAddress(address); err != nil {
			return fmt.Errorf("%w: peer address %w", ErrJoin, err)
		}
	}
	return nil
}

// matches reports whether r has the founder list and the position of cfg, or neither is a founder.
func (r *identityRecord) matches(cfg *IdentityConfig) bool {
	return r.Node == cfg.position() && (r.Node == 0 || slices.Equal(r.Founders, cfg.Founders))
}

// OpenIdentity reads a data directory's identity, or creates a blank one. A blank identity for
// another list or position gives way to a new one. That one, and the first of a node that is no
// founder, is written when the bootstrap needs it. Any other identity and its parent directories
// are durable when OpenIdentity returns. It may be called again after a full disk (vfs.IsDiskFull).
// Errors are ErrFounders, ErrJoin, ErrCorrupt, ErrNewerFormat and those of the file system.
func OpenIdentity(cfg IdentityConfig) (*Identity, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}

	used, err := hasState(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, err
	}
	stored, err := readIdentity(cfg.FS, cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	i := &Identity{cfg: cfg, lastRejection: map[uint32]string{}}
	if err := i.load(stored, used); err != nil {
		return nil, err
	}

	// Peers rely on what this node reports, and a killed process may not have synced its rename.
	if stored != nil || cfg.position() > 0 {
		if err := vfs.SyncDirAndParents(cfg.FS, cfg.Dir); err != nil {
			return nil, err
		}
	}
	return i, nil
}

// load sets the identity from the stored one, which is nil without a file. used says whether the
// directory has a state file.
func (i *Identity) load(stored *identityRecord, used bool) error {
	cfg := &i.cfg
	switch {
	case used && stored == nil:
		// Only a single node at cluster version 1 runs without an identity file.
		i.record.Store(&identityRecord{Version: version1, Node: 1})
		return cfg.checkFlags(i.read(), true)
	case used && !stored.bootstrapped():
		// A node records its cluster before it creates its state file.
		return fmt.Errorf("%w: %s has a state file, but its identity has no cluster ID", ErrCorrupt, cfg.Dir)
	case stored == nil || !stored.bootstrapped():
		return i.openBlank(stored)
	}

	i.record.Store(stored)
	if err := cfg.checkFlags(i.read(), true); err != nil {
		return err
	}

	// Without Started, the first start was interrupted before this node could vote.
	if !used && stored.Started {
		return fmt.Errorf("%w: %s has lost its state file, which holds this node's votes; "+
			"if `oncemq restore` was interrupted, empty the directory and run it again", ErrCorrupt, cfg.Dir)
	}
	return nil
}

// checkFlags returns the refusal of package identityrules if cfg does not suit the stored identity,
// which may be nil.
func (cfg *IdentityConfig) checkFlags(r *identityRecord, member bool) error {
	c := identityrules.Configured{Node: cfg.Node, Self: cfg.Self, Founders: cfg.Founders, Join: cfg.Join}
	if r != nil {
		c.Stored = &identityrules.Identity{
			Node:      r.Node,
			Founders:  r.Founders,
			Cluster:   FormatClusterID(r.Cluster),
			Member:    member,
			Finalized: r.Version >= version2,
			MultiNode: r.multiNode(),
		}
	}
	return cfg.refusal(c)
}

// refusal takes a step that cannot wait. The error ends the start, so no later step must know of it.
func (cfg *IdentityConfig) refusal(e identityrules.Evidence) error {
	return (&identityrules.Machine{Dir: cfg.Dir}).Step(e).Refusal
}

// openBlank sets the identity of a node that knows no cluster. stored is nil without a file.
func (i *Identity) openBlank(stored *identityRecord) (err error) {
	cfg := &i.cfg
	if err := cfg.checkFlags(stored, false); err != nil {
		return err
	}

	switch {
	case !cfg.hasSeeds():
		i.record.Store(&identityRecord{Version: version1, Node: 1})
		return nil
	case stored != nil && stored.matches(cfg):
		i.record.Store(stored)
		return nil
	}

	// A blank founder stays at version 1, because the cluster that it adopts may have that version.
	blank := identityRecord{Version: version1, Node: cfg.position(), Founders: slices.Clone(cfg.Founders)}
	if blank.Node == 0 {
		blank = identityRecord{Version: version2}
	}
	if blank.Disk, err = randomID(i.cfg.Random); err != nil {
		return err
	}
	i.record.Store(&blank)
	i.unsaved = true

	// The old identity stays on disk until the new one is needed, so that a mistyped founder list
	// destroys nothing.
	if stored != nil {
		i.previousDisk = stored.Disk
		cfg.Logger.Warn("founder list changed before this node joined a cluster",
			"node", blank.Node, "founders", formatFounders(cfg.Founders),
			"previous_node", stored.Node, "previous_founders", formatFounders(stored.Founders))
		return nil
	}

	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}

	// A founder reports its disk ID as soon as it is polled. Any other node writes it before it
	// applies for admission.
	if blank.Node == 0 {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.write(blank)
}

// ReadIdentity returns the identity of a data directory that has a state file, for the commands that
// work on a stopped node. It changes nothing. Errors are those of OpenIdentity.
func ReadIdentity(fsys vfs.FS, dir string) (*Identity, error) {
	record, err := readIdentity(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		record = &identityRecord{Version: version1, Node: 1}
	case err != nil:
		return nil, err
	}
	i := &Identity{cfg: IdentityConfig{FS: fsys, Dir: dir}}
	i.record.Store(record)
	return i, nil
}

// IsEmpty reports whether a directory is missing, or has neither an identity nor a state file. An
// unreadable directory is not empty.
func IsEmpty(fsys vfs.FS, dir string) bool {
	if used, err := hasState(fsys, dir); used || err != nil {
		return false
	}
	_, err := readIdentity(fsys, dir)
	return errors.Is(err, fs.ErrNotExist)
}

// Package datadir knows the layout of one node's data directory: the lock, the identity, the state
// file, a directory for each Raft group, and the small files that outlast a restart.
//
// A running node and the commands of package offline both go through a Dir, so they agree on where
// a log is and which snapshot it starts from. A Dir starts no replica and talks to no peer. Its
// answers come from the stored metadata, which may be older than the cluster's.
package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Names in the data directory, besides the state file, the identity and the reserve.
const (
	lockName   = "LOCK"
	groupsName = "groups"
)

// Dir is the data directory of one node. The caller sets the first group of fields, and must call
// Close. The methods that lock, open or close must not run concurrently with any other.
type Dir struct {
	FS   vfs.FS
	Path string
	Boot [16]byte // the machine's boot ID
	// SegmentBytes and SegmentEntries are passed on to each raftlog.Config.
	SegmentBytes   int64
	SegmentEntries int
	// Pacer paces the background work on the disk, and Freer is the layer of FS that frees large
	// files. Only a running node has them.
	Pacer *pacing.Pacer
	Freer *pacing.Freer

	// Identity is set by ReadIdentity, or by a starting node. State is set by OpenState, ReadState
	// and CreateState. Most other methods need both.
	Identity *bootstrap.Identity
	State    *statefile.File
	// SameBoot reports that State records a complete recovery since the machine booted.
	SameBoot bool

	lock io.Closer

	// Creator creates the Raft groups, so that concurrent creations share their syncs.
	Creator raftlog.Creator
}

// Lock keeps other processes out until Close. It fails with vfs.ErrLocked, and does nothing if d
// holds the lock already.
func (d *Dir) Lock() error {
	if d.lock != nil {
		return nil
	}
	lock, err := d.FS.Lock(filepath.Join(d.Path, lockName))
	if err == nil {
		d.lock = lock
	}
	return err
}

// LockExisting locks a data directory that has a state file. A directory without LOCK is a copy
// that no process holds, and is left unchanged.
func (d *Dir) LockExisting() error {
	names, err := d.FS.List(d.Path)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "state-") }) {
		return statefile.ErrNotExist
	}
	if !slices.Contains(names, lockName) {
		return nil
	}
	return d.Lock()
}

// ReadIdentity loads the identity of a stopped node.
func (d *Dir) ReadIdentity() (err error) {
	d.Identity, err = bootstrap.ReadIdentity(d.FS, d.Path)
	return err
}

// ReadState loads the state file without changing it.
func (d *Dir) ReadState() error {
	state, report, err := statefile.Read(d.FS, d.Path, d.Boot)
	if err == nil {
		d.State = state
		d.SameBoot = report.SameBoot
	}
	return err
}

// OpenState opens the state file for writing, and returns the size of the torn tail that it
// removed.
func (d *Dir) OpenState() (truncatedBytes int64, _ error) {
	state, report, err := statefile.Open(d.FS, d.Path, d.Boot)
	if err == nil {
		d.State = state
		d.SameBoot = report.SameBoot
	}
	return report.TruncatedBytes, err
}

// CreateState creates the state file of a new node.
func (d *Dir) CreateState(identity statefile.NodeIdentity) (err error) {
	d.State, err = statefile.Create(d.FS, d.Path, identity, d.Boot)
	d.SameBoot = true
	return err
}

// Close closes the state file and then releases the lock, as far as they are open.
func (d *Dir) Close() (err error) {
	if d.State != nil {
		err = d.State.Close()
	}
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}

// NodeID returns the node's broker.id, which is at least 1.
func (d *Dir) NodeID() int32 { return int32(d.State.Node().Node) }

// ClusterID returns Cluster as Kafka prints it: 22 characters of URL-safe base64.
func (d *Dir) ClusterID() string { return bootstrap.FormatClusterID(d.Cluster()) }

// Cluster returns the ID by which peers, clients and backups know the cluster. In a fork it differs
// from the one in the state file, which the stored data carries.
func (d *Dir) Cluster() [16]byte {
	if d.Identity != nil && d.Identity.Forked() {
		return d.Identity.Cluster()
	}
	return d.State.Node().Cluster
}

// ReadClusterID returns the cluster id in the data directory, or zero if there is none.
func (d *Dir) ReadClusterID() (id [16]byte, err error) {
	// Without the lock, a running broker's writes to the state file could look like corruption.
	err = d.LockExisting()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, statefile.ErrNotExist) {
		// A founder stores the cluster id before it creates its state file.
		return bootstrap.ReadClusterID(d.FS, d.Path)
	}
	if err != nil {
		return id, err
	}

	state, _, err := statefile.Read(d.FS, d.Path, d.Boot)
	if err == nil {
		id, err = bootstrap.ReadClusterID(d.FS, d.Path)
		id = cmp.Or(id, state.Node().Cluster) // a single node at version 1 has no identity file
	}

	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
		d.lock = nil
	}
	return id, err
}

// IsOfOriginal reports whether this cluster is a fork, and b has registered only in its original.
func (d *Dir) IsOfOriginal(b metadata.Broker) bool {
	return !bytes.HasPrefix(b.Nonce[:], d.ForkNoncePrefix())
}

// ForkNoncePrefix returns the bytes with which the nodes of a fork begin the nonces of their
// registrations, or nil if this cluster is no fork.
func (d *Dir) ForkNoncePrefix() []byte {
	if id := d.Cluster(); id != d.State.Node().Cluster {
		return slices.Clone(id[:len(id)/2])
	}
	return nil
}

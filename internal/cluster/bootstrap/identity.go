package bootstrap

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// FoundersMax is the maximum number of founding voters. Each votes on every metadata change.
const FoundersMax = 15

// Errors for a data directory that does not match the configuration. Nothing was changed.
var (
	// ErrFounders means that the founder list is invalid or differs from the data directory's.
	ErrFounders = identityrules.ErrFounders
	// ErrJoin means that the node cannot join the cluster as it is configured.
	ErrJoin = identityrules.ErrJoin
	// ErrEmptied means that the data directory has lost the node's state and cannot replace it.
	ErrEmptied = errors.New("data directory was emptied")
	// ErrCorrupt means that the identity file is corrupt or contradicts the state file.
	ErrCorrupt = errors.New("data directory is corrupt")
	// ErrNewerFormat means that a newer version wrote the identity file.
	ErrNewerFormat = errors.New("data directory has a newer format")
)

// Peer is another node of the cluster.
type Peer struct {
	Node    uint32 `json:"node"`
	Address string `json:"address"`
	// Disk is the random ID of the node's data directory.
	Disk metadata.ID `json:"disk"`
	// Admitted is the first incarnation of a replica ID that Disk may open.
	Admitted uint32 `json:"admitted"`
}

// Identity is this node's durable identity in its cluster. It is safe for concurrent use,
// except that only one goroutine may call Bootstrap.
type Identity struct {
	cfg IdentityConfig
	// probe is the random disk ID in the requests of ProbeSeeds.
	probe atomic.Pointer[metadata.ID]
	// record is replaced under mu once a change is durable. Readers take no lock, so that a slow
	// disk does not hold up the responses to peers and clients.
	record atomic.Pointer[identityRecord]

	mu iolock.Mutex
	// unsaved means that record is blank, and that the file is missing or holds another blank one.
	unsaved bool
	// previousDisk is the disk ID in the file that an unsaved identity replaces, or zero.
	previousDisk metadata.ID
	// failed is the error of the last write. The file's content is unknown then, so requests are
	// rejected until a write succeeds.
	failed          error
	blankReportedTo firstFounderDisks
	// reached means that a founder with the same list has sent this process a request.
	reached bool
	// found is the cluster that this blank node asks for admission, or zero.
	found metadata.ID
	// lastRejection is the last logged reason by the requester's claimed node ID.
	lastRejection map[uint32]string
}

// Bootstrapped reports whether this node knows its cluster. Until then, Cluster and the disk IDs of
// Peers are zero. A single node at cluster version 1 has no identity file and never knows it.
func (i *Identity) Bootstrapped() bool { return i.read().bootstrapped() }

// Cluster returns the cluster ID.
func (i *Identity) Cluster() [16]byte { return i.read().Cluster }

// Node returns this node's ID, which for a founder is its position in the list, from 1.
func (i *Identity) Node() uint32 { return i.read().Node }

// Disk returns the random ID that the data directory got at its first use.
func (i *Identity) Disk() [16]byte { return i.read().Disk }

// Admitted returns the first incarnation of a replica ID that this disk may open.
func (i *Identity) Admitted() uint32 { return max(1, i.read().Admitted) }

// FounderCount returns the number of nodes that created the cluster. Their IDs start at 1.
func (i *Identity) FounderCount() int { return max(1, len(i.read().Founders)) }

// MultiNode reports whether the cluster has, or may have, other nodes.
func (i *Identity) MultiNode() bool { return i.read().multiNode() }

// Version returns the cluster version that a release must support to open the data directory.
func (i *Identity) Version() metadata.Version { return metadata.Version(i.read().Version) }

// CreatedFinalized reports whether the cluster was created at Version, and above version 1. None of
// its nodes has then ever run a release without that version.
func (i *Identity) CreatedFinalized() bool {
	r := i.read()
	return r.Version >= version2 && !r.Upgraded
}

// Peers returns the other nodes as of the bootstrap or this node's admission, sorted by ID. The
// caller owns the slice.
func (i *Identity) Peers() []Peer {
	r := i.read()
	if r.Admitted > 0 {
		return slices.Clone(r.Peers)
	}
	var peers []Peer
	for at, address := range r.Founders {
		peer := Peer{Node: uint32(at) + 1, Address: address, Admitted: 1}
		if r.bootstrapped() {
			peer.Disk = r.Disks[at]
		}
		if peer.Node != r.Node {
			peers = append(peers, peer)
		}
	}
	return peers
}

// Founders returns the founders of a bootstrapped cluster, as they were at its creation.
func (i *Identity) Founders() []metadata.Founder {
	r := i.read()
	founders := make([]metadata.Founder, len(r.Disks))
	for at, disk := range r.Disks {
		founders[at] = metadata.Founder{Node: int32(at) + 1, Disk: disk}
	}
	for at, address := range r.Founders { // a single node has none
		founders[at].Address = address
	}
	return founders
}

// Finalize durably raises the identity to a version, which cannot be undone. It does nothing the
// second time. The state file must exist, and cluster is its cluster ID.
func (i *Identity) Finalize(version metadata.Version, cluster [16]byte, random io.Reader) (err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	next := *i.read()
	if next.Version >= int(version) {
		return nil
	}
	if !next.bootstrapped() { // a single node, which has had no identity file
		if next.Disk, err = randomID(random); err != nil {
			return err
		}
		next.Cluster, next.Disks, next.Started = cluster, []metadata.ID{next.Disk}, true
	}
	next.Version, next.Upgraded = int(version), true
	return i.write(next)
}

// MarkGrown durably records that the cluster is about to get another node. From then on the data
// directory needs a peer listener.
func (i *Identity) MarkGrown() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.read().multiNode() {
		return nil
	}
	next := *i.read()
	next.Grown = true
	return i.write(next)
}

// MarkStarted durably records that this node's state file exists and is durable. From then on a
// directory without one is corrupt, since a node that has lost its votes must not vote again. It
// must not be called before Bootstrapped.
func (i *Identity) MarkStarted() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.read().Started {
		return nil
	}
	next := *i.read()
	next.Started = true
	return i.write(next)
}

// read returns the current record, which the caller must not modify.
func (i *Identity) read() *identityRecord { return i.record.Load() }

// randomID returns a random nonzero ID.
func randomID(random io.Reader) (id metadata.ID, err error) {
	for id == (metadata.ID{}) {
		if _, err := io.ReadFull(random, id[:]); err != nil {
			return id, fmt.Errorf("generate ID: %w", err)
		}
	}
	return id, nil
}

// write replaces the identity atomically and durably. The caller holds mu.
func (i *Identity) write(next identityRecord) error {
	name := filepath.Join(i.cfg.Dir, identityName)
	err := vfs.ReplaceFile(i.cfg.FS, name, encodeIdentity(&next))
	if err == nil {
		err = i.cfg.FS.SyncDir(i.cfg.Dir)
	}
	i.failed = err
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	i.record.Store(&next)
	i.unsaved = false
	return nil
}

func formatFounders(founders []string) string { return strings.Join(founders, ",") }

package bootstrap

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// FoundersMax is the maximum number of founding voters. Each votes on every metadata change.
const FoundersMax = 15

// Errors for a data directory that does not match the configuration. Nothing was changed.
var (
	// ErrFounders means that the founder list is invalid or differs from the data directory's.
	ErrFounders = errors.New("invalid founder list")
	// ErrEmptied means that the data directory is empty, but the cluster knows this node with
	// another one.
	ErrEmptied = errors.New("data directory was emptied")
	// ErrCorrupt means that the identity file is corrupt or contradicts the state file.
	ErrCorrupt = errors.New("data directory is corrupt")
	// ErrNewerFormat means that a newer version wrote the identity file.
	ErrNewerFormat = errors.New("data directory has a newer format")
)

const (
	identityName     = "identity"
	identityVersion  = 1
	identityBytesMax = 64 << 10 // also limits requests and responses

	temporarySuffix = ".tmp"
	statePrefix     = "state-" // prefix of the state file's name
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// IdentityConfig configures OpenIdentity.
type IdentityConfig struct {
	FS     vfs.FS
	Dir    string    // the data directory, locked by the caller
	Random io.Reader // cryptographically secure
	// Self is this node's entry in Founders. Entries are peer addresses as host:port, and a node's
	// ID is its position, from 1. The list is the same on all founders, and never changes once
	// this node knows a cluster.
	Self     string
	Founders []string
	Logger   *slog.Logger
	// OnWaiting, if set, is called after each round of Bootstrap with the founders that it lacks.
	OnWaiting func(missing string)
}

// Founder is a founding voter as its peers see it.
type Founder struct {
	Node    uint32
	Address string
	// Disk is the random ID of the founder's data directory. A node with a different one is not
	// this founder.
	Disk [16]byte
}

// Identity is this node's durable identity among the founders. It is safe for concurrent use,
// except that only one goroutine may call Bootstrap.
type Identity struct {
	cfg IdentityConfig

	mu     iolock.Mutex
	record identityRecord
	// unsaved means that the file still holds a blank identity for another founder list.
	unsaved bool
	// failed is the error of the last write. The file's content is unknown then, so requests are
	// rejected until a write succeeds.
	failed          error
	blankReportedTo firstFounderDisks
	// reached means that a founder with the same list has sent this process a request.
	reached bool
	// lastRejection is the last logged reason by the requester's claimed node ID.
	lastRejection map[uint32]string
}

// identityRecord is the content of the identity file and of bootstrap messages.
type identityRecord struct {
	Version  int         `json:"version"`
	Node     uint32      `json:"node"`
	Founders []string    `json:"founders"`
	Disk     metadata.ID `json:"disk"`
	// Cluster and Disks, in founder order, are set once the cluster is bootstrapped.
	Cluster metadata.ID   `json:"cluster,omitzero"`
	Disks   []metadata.ID `json:"disks,omitempty"`
	// Started means that the state file was created, so a missing one was lost.
	Started bool `json:"started,omitempty"`
}

func (r *identityRecord) bootstrapped() bool { return r.Cluster != metadata.ID{} }

// matches reports whether r has the founder list and the position of cfg.
func (r *identityRecord) matches(cfg IdentityConfig) bool {
	return slices.Equal(r.Founders, cfg.Founders) && r.Founders[r.Node-1] == cfg.Self
}

// check rejects a record that no founder could have written.
func (r *identityRecord) check() error {
	if err := checkFounders(r.Founders); err != nil {
		return err
	}
	n := len(r.Founders)
	if r.Node < 1 || r.Node > uint32(n) || r.Disk == (metadata.ID{}) {
		return fmt.Errorf("node %d of %d founders, disk %x", r.Node, n, r.Disk)
	}
	if !r.bootstrapped() {
		if len(r.Disks) > 0 || r.Started {
			return errors.New("disk IDs or started flag without a cluster ID")
		}
		return nil
	}
	if len(r.Disks) != n || slices.Contains(r.Disks, metadata.ID{}) {
		return fmt.Errorf("missing disk IDs: %d disks for %d founders", len(r.Disks), n)
	}
	return nil
}

func checkFounders(founders []string) error {
	if len(founders) < 1 || len(founders) > FoundersMax {
		return fmt.Errorf("%d founders, must be 1 to %d", len(founders), FoundersMax)
	}
	for i, address := range founders {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return fmt.Errorf("founder %q: %w", address, err)
		}
		if err := metadata.CheckHost(host); err != nil {
			return fmt.Errorf("founder %q: %w", address, err)
		}
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return fmt.Errorf("founder %q has port %q, must be 1 to 65535", address, port)
		}
		if slices.Contains(founders[:i], address) {
			return fmt.Errorf("founder %q is listed twice", address)
		}
	}
	return nil
}

// OpenIdentity reads a data directory's identity, or creates a blank one. A blank identity for
// another list or position gives way to a new one, which is written when the bootstrap needs it.
// Any other identity and its parent directories are durable when OpenIdentity returns. It may be
// called again after a full disk (vfs.IsDiskFull). Errors are ErrFounders, ErrCorrupt,
// ErrNewerFormat and those of the file system.
func OpenIdentity(cfg IdentityConfig) (*Identity, error) {
	if err := checkFounders(cfg.Founders); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFounders, err)
	}
	if !slices.Contains(cfg.Founders, cfg.Self) {
		return nil, fmt.Errorf("%w: this node's address %s is not in %s", ErrFounders, cfg.Self, formatFounders(cfg.Founders))
	}
	used, err := hasState(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, err
	}
	i := &Identity{cfg: cfg, lastRejection: map[uint32]string{}}
	record, err := readIdentity(cfg.FS, cfg.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && used:
		return nil, fmt.Errorf("%w: %s is the data directory of a single-node cluster; "+
			"start it without founders, or use an empty directory", ErrFounders, cfg.Dir)
	case errors.Is(err, fs.ErrNotExist):
		if err := i.create(); err != nil {
			return nil, err
		}
		return i, nil
	case err != nil:
		return nil, err
	case record.bootstrapped() && !record.matches(cfg):
		return nil, fmt.Errorf("%w: %s belongs to founder %d of %s, but was started as %s of %s; "+
			"cluster %s was formed with that list, which cannot change", ErrFounders, cfg.Dir, record.Node,
			formatFounders(record.Founders), cfg.Self, formatFounders(cfg.Founders), FormatClusterID(record.Cluster))
	case used && !record.bootstrapped():
		return nil, fmt.Errorf("%w: %s has a state file, but its identity has no cluster ID", ErrCorrupt, cfg.Dir)
	case !used && record.Started:
		return nil, fmt.Errorf("%w: %s has lost its state file, which holds this node's votes", ErrCorrupt, cfg.Dir)
	}
	i.record = *record
	if !record.matches(cfg) {
		if i.record, err = i.blankRecord(); err != nil {
			return nil, err
		}
		i.unsaved = true
		cfg.Logger.Warn("founder list changed before this node joined a cluster", "node", i.record.Node,
			"founders", formatFounders(cfg.Founders), "previous_node", record.Node, "previous_founders", formatFounders(record.Founders))
	}
	if err := vfs.SyncDirAndParents(cfg.FS, cfg.Dir); err != nil {
		// a killed process may not have synced its rename
		return nil, err
	}
	return i, nil
}

// CheckStandalone returns ErrFounders if a data directory belongs to a founder and so cannot be
// used without the founder list. Other errors are those of OpenIdentity.
func CheckStandalone(fsys vfs.FS, dir string) error {
	record, err := readIdentity(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !record.bootstrapped():
		// A forgotten list must not turn a founder into a cluster of its own.
		return fmt.Errorf("%w: %s was started as founder %d of %s and has not joined a cluster; "+
			"start it with a founder list, or empty it to run a single node", ErrFounders, dir, record.Node, formatFounders(record.Founders))
	}
	return fmt.Errorf("%w: %s belongs to founder %d of %s and must be started with that list", ErrFounders,
		dir, record.Node, formatFounders(record.Founders))
}

// ReadFounders returns a data directory's founder list, or nil for a standalone node. It changes
// nothing. Errors are those of OpenIdentity.
func ReadFounders(fsys vfs.FS, dir string) ([]string, error) {
	record, err := readIdentity(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return record.Founders, nil
}

// Bootstrapped reports whether this node knows its cluster. Until then, Cluster and the disk IDs of
// Peers are zero.
func (i *Identity) Bootstrapped() bool {
	r := i.read()
	return r.bootstrapped()
}

// Cluster returns the cluster ID.
func (i *Identity) Cluster() [16]byte { return i.read().Cluster }

// Node returns this node's position in the founder list, from 1.
func (i *Identity) Node() uint32 { return i.read().Node }

// Disk returns the random ID that the data directory got at its first use with this founder list.
func (i *Identity) Disk() [16]byte { return i.read().Disk }

// Peers returns the other founders, sorted by ID. The caller owns the slice.
func (i *Identity) Peers() []Founder {
	r := i.read()
	var peers []Founder
	for at, address := range r.Founders {
		peer := Founder{Node: uint32(at) + 1, Address: address}
		if r.bootstrapped() {
			peer.Disk = r.Disks[at]
		}
		if peer.Node != r.Node {
			peers = append(peers, peer)
		}
	}
	return peers
}

// MarkStarted durably records that this node's state file exists and is durable. From then on a
// directory without one is corrupt, since a node that has lost its votes must not vote again. It
// must not be called before Bootstrapped.
func (i *Identity) MarkStarted() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.record.Started {
		return nil
	}
	next := i.record
	next.Started = true
	return i.write(next)
}

func (i *Identity) read() identityRecord {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.record
}

// blankRecord returns a blank identity with a new disk ID.
func (i *Identity) blankRecord() (identityRecord, error) {
	disk, err := i.randomID()
	node := uint32(slices.Index(i.cfg.Founders, i.cfg.Self)) + 1
	return identityRecord{Version: identityVersion, Node: node, Founders: slices.Clone(i.cfg.Founders), Disk: disk}, err
}

// create writes a blank identity.
func (i *Identity) create() error {
	record, err := i.blankRecord()
	if err != nil {
		return err
	}
	if err := i.cfg.FS.MkdirAll(i.cfg.Dir); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.write(record); err != nil {
		return err
	}
	return vfs.SyncDirAndParents(i.cfg.FS, i.cfg.Dir)
}

// randomID returns a random nonzero ID.
func (i *Identity) randomID() (id metadata.ID, err error) {
	for id == (metadata.ID{}) {
		if _, err := io.ReadFull(i.cfg.Random, id[:]); err != nil {
			return id, fmt.Errorf("generate ID: %w", err)
		}
	}
	return id, nil
}

// write replaces the identity atomically and durably. The caller holds mu.
func (i *Identity) write(next identityRecord) error {
	name := filepath.Join(i.cfg.Dir, identityName)
	err := replaceFile(i.cfg.FS, name, encodeIdentity(&next))
	if err == nil {
		err = i.cfg.FS.SyncDir(i.cfg.Dir)
	}
	i.failed = err
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	i.record, i.unsaved = next, false
	return nil
}

// replaceFile replaces a file's content atomically. The caller must sync the directory.
func replaceFile(fsys vfs.FS, name string, content []byte) error {
	temporary := name + temporarySuffix
	if err := fsys.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := fsys.Create(temporary)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(content, 0)
	if err == nil {
		err = file.SyncData()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	return fsys.Rename(temporary, name)
}

// encodeIdentity returns the file content: one line of JSON, then a line with its CRC-32C in hex.
func encodeIdentity(r *identityRecord) []byte {
	line := append(mustMarshal(r), '\n')
	return fmt.Appendf(line, "%08x\n", crc32.Checksum(line, castagnoli))
}

// decodeIdentity decodes the result of encodeIdentity. Errors wrap ErrCorrupt or ErrNewerFormat.
func decodeIdentity(name string, b []byte) (*identityRecord, error) {
	end := bytes.IndexByte(b, '\n') + 1
	if end == 0 || string(b[end:]) != fmt.Sprintf("%08x\n", crc32.Checksum(b[:end], castagnoli)) {
		return nil, fmt.Errorf("%w: checksum mismatch in %s", ErrCorrupt, name)
	}
	var record identityRecord
	if err := decodeVersioned(b[:end], &record); err != nil {
		if errors.Is(err, errNewerVersion) {
			return nil, fmt.Errorf("%w: %s: %w", ErrNewerFormat, name, err)
		}
		return nil, fmt.Errorf("%w: %s: %w", ErrCorrupt, name, err)
	}
	if err := record.check(); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrCorrupt, name, err)
	}
	if record.bootstrapped() && record.Disks[record.Node-1] != record.Disk {
		return nil, fmt.Errorf("%w: %s: disk ID differs from the one recorded at bootstrap", ErrCorrupt, name)
	}
	return &record, nil
}

// readIdentity reads the identity file. It fails with fs.ErrNotExist if there is none.
func readIdentity(fsys vfs.FS, dir string) (*identityRecord, error) {
	name := filepath.Join(dir, identityName)
	file, err := fsys.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	size, err := file.Size()
	b := make([]byte, min(size, identityBytesMax))
	if err == nil && len(b) > 0 {
		_, err = file.ReadAt(b, 0)
	}
	if err == nil {
		err = file.SyncData()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("read identity %s: %w", name, err)
	}
	return decodeIdentity(name, b)
}

// hasState reports whether a directory has a state file. A lock or a reserve alone does not count.
func hasState(fsys vfs.FS, dir string) (bool, error) {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("list data directory: %w", err)
	}
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.HasPrefix(name, statePrefix) && !strings.HasSuffix(name, temporarySuffix)
	}), nil
}

func formatFounders(founders []string) string { return strings.Join(founders, ",") }

var errNewerVersion = errors.New("written by a newer version of oncemq")

// decodeVersioned decodes a JSON object with a version field. A newer version is an
// errNewerVersion; an older one or an unknown field is a different error.
func decodeVersioned(b []byte, v any) error {
	var version struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(b, &version); err != nil {
		return err
	}
	if version.Version > identityVersion {
		return fmt.Errorf("%w: %d", errNewerVersion, version.Version)
	}
	if version.Version < identityVersion {
		return fmt.Errorf("invalid version %d", version.Version)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

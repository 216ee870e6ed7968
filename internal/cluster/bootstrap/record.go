package bootstrap

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	identityName     = "identity"
	identityBytesMax = 64 << 10 // also limits requests and responses

	temporarySuffix = ".tmp"
	statePrefix     = "state-" // prefix of the state file's name
)

// The versions of the identity file and of bootstrap messages. They are cluster versions, and a
// release rejects those that it does not support.
const (
	version1   = 1
	version2   = 2
	versionMin = int(metadata.VersionMin) // of a new cluster, and of one that admits a node
	versionMax = int(metadata.VersionMax)
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// identityRecord is the content of the identity file and of bootstrap messages.
type identityRecord struct {
	Version int `json:"version"`
	// Node is 0 on a node that is no founder and has not been admitted.
	Node uint32 `json:"node"`
	// Founders is empty if a single node without a peer listener created the cluster.
	Founders []string    `json:"founders,omitempty"`
	Disk     metadata.ID `json:"disk"`
	// Cluster and Disks, in founder order, are set once the cluster is bootstrapped.
	Cluster metadata.ID   `json:"cluster,omitzero"`
	Disks   []metadata.ID `json:"disks,omitempty"`
	// Started means that the state file was created, so a missing one was lost.
	Started bool `json:"started,omitempty"`

	// The remaining fields need version2.

	// Upgraded means that the cluster was created at a lower version.
	Upgraded bool `json:"upgraded,omitempty"`
	// Grown means that this node may have admitted another one.
	Grown bool `json:"grown,omitempty"`
	// Admitted and Peers are those of the Admission. They are empty on a founder's first disk.
	Admitted uint32 `json:"admitted,omitempty"`
	Peers    []Peer `json:"peers,omitempty"`
	// Origin is set in a forked cluster. It is the cluster ID in all other files.
	Origin metadata.ID `json:"origin,omitzero"`
}

func (r *identityRecord) bootstrapped() bool { return r.Cluster != metadata.ID{} }

// multiNode reports whether the cluster has, or may have, other nodes.
func (r *identityRecord) multiNode() bool { return len(r.Founders) > 1 || r.Grown || r.Admitted > 0 }

// ownsDisk reports whether the disk of a valid, bootstrapped record belongs to the cluster.
func (r *identityRecord) ownsDisk() bool { return r.Admitted > 0 || r.Disks[r.Node-1] == r.Disk }

// public returns r without the fields that concern only its own node.
func (r *identityRecord) public() identityRecord {
	shared := *r
	shared.Started, shared.Grown, shared.Peers = false, false, nil
	return shared
}

// check rejects a record that no node could have written.
func (r *identityRecord) check() error {
	if r.Version == version1 || len(r.Founders) > 0 {
		if err := checkFounders(r.Founders); err != nil {
			return err
		}
	}
	if (r.Version == version1 || !r.bootstrapped()) && (r.Upgraded || r.Grown || r.Admitted > 0 || len(r.Peers) > 0 || r.Origin != metadata.ID{}) {
		return errors.New("fields that need a cluster at version 2")
	}
	founders := len(r.Founders)
	if r.bootstrapped() {
		founders = max(founders, 1)
	}
	if (r.Node == 0) != (founders == 0) || r.Admitted == 0 && r.Node > uint32(founders) || r.Disk == (metadata.ID{}) {
		return fmt.Errorf("node %d of %d founders, disk %x", r.Node, founders, r.Disk)
	}
	if !r.bootstrapped() {
		if len(r.Disks) > 0 || r.Started {
			return errors.New("disk IDs or started flag without a cluster ID")
		}
		return nil
	}
	if len(r.Disks) != founders || slices.Contains(r.Disks, metadata.ID{}) {
		return fmt.Errorf("missing disk IDs: %d disks for %d founders", len(r.Disks), founders)
	}
	for at, p := range r.Peers {
		if p.Node == 0 || p.Node == r.Node || at > 0 && p.Node <= r.Peers[at-1].Node {
			return fmt.Errorf("invalid or unsorted peer %d", p.Node)
		}
	}
	return nil
}

func checkFounders(founders []string) error {
	if len(founders) < 1 || len(founders) > FoundersMax {
		return fmt.Errorf("%d founders, must be 1 to %d", len(founders), FoundersMax)
	}
	for i, address := range founders {
		if err := checkAddress(address); err != nil {
			return fmt.Errorf("founder %w", err)
		}
		if slices.Contains(founders[:i], address) {
			return fmt.Errorf("founder %q is listed twice", address)
		}
	}
	return nil
}

func checkAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		err = metadata.CheckHost(host)
	}
	if err != nil {
		return fmt.Errorf("%q: %w", address, err)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q has port %q, must be 1 to 65535", address, port)
	}
	return nil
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
	if record.bootstrapped() && !record.ownsDisk() {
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
	if version.Version > versionMax {
		return fmt.Errorf("%w: %d", errNewerVersion, version.Version)
	}
	if version.Version < version1 {
		return fmt.Errorf("invalid version %d", version.Version)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	return d.Decode(v)
}

// CheckClusterID returns an error unless name is a cluster ID as FormatClusterID prints it.
func CheckClusterID(name string) error {
	id, err := base64.RawURLEncoding.DecodeString(name)
	if err != nil || len(id) != 16 || FormatClusterID([16]byte(id)) != name {
		return fmt.Errorf("invalid cluster id %q: must be the 22 characters that the broker logs at startup", name)
	}
	return nil
}

// ReadClusterID returns the cluster ID in the identity file, or zero if there is no such
// file or no cluster yet. It changes nothing. Errors are those of OpenIdentity.
func ReadClusterID(fsys vfs.FS, dir string) ([16]byte, error) {
	record, err := readIdentity(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return [16]byte{}, nil
	case err != nil:
		return [16]byte{}, err
	}
	return record.Cluster, nil
}

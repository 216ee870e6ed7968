package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"time"
)

// Manifest lists what a release acknowledged to its clients, and so what its archive must contain.
// Old manifests must stay readable: add fields, but do not rename or remove any.
type Manifest struct {
	// StoppedAt is when the nodes were stopped.
	StoppedAt time.Time `json:"stopped_at"`
	// Killed is true if the nodes were stopped with SIGKILL.
	Killed bool `json:"killed"`
	// BootID is the boot ID under which the directories were written.
	BootID []byte `json:"boot_id"`
	// Nodes is the number of data directories; see NodeDir.
	Nodes int `json:"nodes"`
	// Founders are the peer addresses stored in the directories. It is empty for a single node.
	Founders  []string `json:"founders,omitempty"`
	ClusterID string   `json:"cluster_id"`
	// BrokerConfigs are the dynamic broker configs by node ID. The key "" is the cluster default.
	BrokerConfigs map[string]map[string]string `json:"broker_configs"`
	// ProducerIDs are all producer IDs that were issued, used or not.
	ProducerIDs []int64 `json:"producer_ids"`
	// Topics are all topics except the internal ones.
	Topics map[string]*Topic `json:"topics"`
	// Groups are the committed offsets of all consumer groups, by group and "TOPIC/PARTITION".
	Groups map[string]map[string]Commit `json:"groups"`
	// InWAL is a record value that the write-ahead logs hold, and that the segments have not synced.
	InWAL string `json:"in_wal,omitempty"`
	// HasBackup is true if the archive also has BackupDir, a backup of everything in the manifest.
	HasBackup bool `json:"has_backup,omitempty"`
	// Version3 is nil if the cluster version is below 3. Its topics are not among Topics.
	Version3 *Version3Data `json:"version3,omitempty"`
	// Version4 is like Version3 for cluster version 4.
	Version4 *Version4Data `json:"version4,omitempty"`
	// Version5 is like Version3 for cluster version 5.
	Version5 *Version5Data `json:"version5,omitempty"`
}

// Topic is a topic in a Manifest.
type Topic struct {
	ID []byte `json:"id"`
	// Configs are the topic's own configs.
	Configs    map[string]string `json:"configs"`
	Partitions []*Partition      `json:"partitions"`
}

// Partition is a partition in a Manifest.
type Partition struct {
	Replicas  []int32 `json:"replicas"`
	LogStart  int64   `json:"log_start"`
	EndOffset int64   `json:"end_offset"`
	// Batches are all acknowledged batches in log order, including those before LogStart.
	Batches []Batch `json:"batches"`
}

// Batch is an acknowledged record batch.
type Batch struct {
	Offset      int64 `json:"offset"`
	LeaderEpoch int32 `json:"leader_epoch"`
	// Sent is the batch as the producer sent it.
	Sent []byte `json:"sent"`
	// Replaced is true if later batches have all of its keys, so that compaction may remove it.
	Replaced bool `json:"replaced,omitempty"`
}

// Commit is a committed offset.
type Commit struct {
	Offset      int64  `json:"offset"`
	LeaderEpoch int32  `json:"leader_epoch"`
	Metadata    string `json:"metadata"`
}

// BackupDir is the name of the backup in an archive.
const BackupDir = "backup"

// NodeDir returns the name of a node's data directory in an archive. Nodes are numbered from 0.
func NodeDir(node int) string { return fmt.Sprintf("node-%d", node+1) }

// ReadManifest reads a manifest file. An unknown field is an error, because it would go unchecked.
func ReadManifest(path string) (*Manifest, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	d := json.NewDecoder(f)
	d.DisallowUnknownFields()
	m := new(Manifest)
	if err := d.Decode(m); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return m, nil
}

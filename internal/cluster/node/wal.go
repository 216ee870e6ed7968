package node

import (
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// walDiskDivisor limits the WAL to 5% of the disk.
const walDiskDivisor = 20

// replayWAL writes back what a crash has left only in the WAL. It does so whatever wal.bytes is now.
func (n *Node) replayWAL() error {
	report, err := raftlog.ReplayWAL(n.dir.State, n.dir.GroupDir)
	if report.Groups > 0 {
		n.env.Logger.Info("replayed write-ahead log", "partitions", report.Groups, "bytes", report.Bytes)
	}
	if report.Missing > 0 {
		n.env.Logger.Warn("segments are missing or incomplete, so their records from the write-ahead log are kept; "+
			"if they were moved, put them back and restart",
			"segments", report.Missing)
	}
	return err
}

// enableWAL gives the flushers a WAL, unless wal.bytes is 0.
func (n *Node) enableWAL() error {
	cfg := raftlog.WALConfig{
		Bytes: n.cfg.Settings.WALBytes, MayGrow: n.space.Spare,
		Warn: func(err error) {
			n.env.Logger.Warn("write-ahead log is degraded; partitions sync their own segments", "error", err)
		},
	}
	if cfg.Bytes == 0 {
		return nil
	}
	if _, size, err := n.Space(); err == nil {
		cfg.Bytes = min(cfg.Bytes, size/walDiskDivisor)
	}
	if _, err := io.ReadFull(n.env.Random, cfg.Salt[:]); err != nil {
		return fmt.Errorf("generate WAL salt: %w", err)
	}
	n.flushers.EnableWAL(cfg)
	return nil
}

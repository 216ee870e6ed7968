package nodetest

import (
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/admin"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// Node is an open node with the parts that a broker adds to it.
type Node struct {
	*node.Node
	Admin *admin.Admin
	// Env and Config are the values that the node was opened with.
	Env    node.Env
	Config node.Config

	stopMover context.CancelFunc // nil without a mover
	mover     sync.WaitGroup
}

// AdminThrough returns an Admin that sees n through a wrapper.
func (n *Node) AdminThrough(wrapper admin.Node) *admin.Admin {
	return admin.New(wrapper, admin.Config{
		Settings: n.Config.Settings,
		Random:   n.Env.Random,
		Logger:   n.Env.Logger,
	})
}

// Close stops the mover and closes the node.
func (n *Node) Close() error {
	if n.stopMover != nil {
		n.stopMover()
		n.mover.Wait()
	}
	return n.Node.Close()
}

// MetadataVoters returns the nodes that vote in the metadata group, according to n's metadata.
func (n *Node) MetadataVoters() []int32 {
	quorum, _ := n.Topics().Placement(metadata.MetadataGroup)
	return metadata.NodesOf(quorum.Voters)
}

// TryOpen is node.Open. It starts no mover.
func TryOpen(ctx context.Context, env node.Env, cfg node.Config) (*Node, error) {
	opened, err := node.Open(ctx, env, cfg)
	if err != nil {
		return nil, err
	}

	n := &Node{Node: opened, Env: env, Config: cfg}
	n.Admin = n.AdminThrough(opened)
	return n, nil
}

// OpenWithMover opens a node and runs its mover, as a broker does.
func OpenWithMover(ctx context.Context, env node.Env, cfg node.Config) (*Node, error) {
	n, err := TryOpen(ctx, env, cfg)
	if err != nil || cfg.PeerListener == nil {
		return n, err
	}

	moving, stop := context.WithCancel(context.WithoutCancel(ctx))
	n.stopMover = stop
	n.mover.Go(func() { n.Admin.RunMover(moving) })
	return n, nil
}

type clock struct{}

func (clock) Now() time.Time { return time.Now() }

// Env returns an environment that discards the log and fails the test on a fatal error. Another
// boot than at the previous start means that the machine has restarted.
func Env(t testing.TB, fs vfs.FS, boot byte) node.Env {
	return node.Env{
		FS:     fs,
		Clock:  clock{},
		Random: rand.Reader,
		Boot:   [16]byte{boot},
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Fatal:  func(err error) { t.Errorf("fatal: %v", err) },
	}
}

// Config is the default configuration of a node, with small limits. Change only copies of it.
var Config = node.Config{
	Dir:         "var/data",
	Host:        "127.0.0.1",
	Port:        9092,
	Settings:    testSettings(),
	FindCommits: offline.CommitsBeyond,
}

func testSettings() settings.Values {
	v := settings.Defaults()
	v.ProducersPerNode = 1000
	v.ProducersPerPartition = 100
	v.Retention = -1
	v.DiskLowWaterBytes = 1 << 20
	v.DiskReserveBytes = 64 << 10
	v.WALBytes = 256 << 10
	return v
}

// AtOldestVersion makes a new cluster start at metadata.VersionMin.
func AtOldestVersion(cfg *node.Config) { cfg.OldestVersion = true }

// HoldRebuilds keeps faulty replicas from being rebuilt.
func HoldRebuilds(cfg *node.Config) { cfg.HoldRebuilds = true }

// SmallSegments makes a short test produce several segments and snapshots.
func SmallSegments() node.Config {
	cfg := Config
	cfg.Settings.SegmentEntries = 8
	return cfg
}

// ShortSegments limits a segment to 16 entries.
func ShortSegments(cfg *node.Config) { cfg.Settings.SegmentEntries = 16 }

// WithSmallWAL sets a WAL of 2 MiB, and one partition for the committed offsets.
func WithSmallWAL(cfg *node.Config) {
	cfg.Settings.WALBytes = 2 << 20
	cfg.Settings.OffsetsPartitions = 1
}

// Open starts a single node with Config. The test must close it.
func Open(t testing.TB, fs vfs.FS, boot byte) *Node {
	t.Helper()
	n, err := TryOpen(t.Context(), Env(t, fs, boot), Config)
	MustSucceed(t, err)
	return n
}

// OpenWith is Open with another configuration, at boot 1.
func OpenWith(t testing.TB, fs vfs.FS, cfg node.Config) *Node {
	t.Helper()
	n, err := TryOpen(t.Context(), Env(t, fs, 1), cfg)
	MustSucceed(t, err)
	return n
}

// OpenWithLog is OpenWith for a node that writes its log to logs.
func OpenWithLog(t testing.TB, fs vfs.FS, cfg node.Config, logs *logtest.Buffer) *Node {
	t.Helper()
	e := Env(t, fs, 1)
	e.Logger = logs.Logger()
	n, err := TryOpen(t.Context(), e, cfg)
	MustSucceed(t, err)
	return n
}

// Close closes a node, which must succeed.
func Close(t testing.TB, n *Node) {
	t.Helper()
	MustSucceed(t, n.Close())
}

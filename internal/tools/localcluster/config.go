package localcluster

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"syscall"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// NodesMax is the size of the largest cluster.
const NodesMax = 7

// Config configures a cluster. The zero value is one node on a free port, in a temporary directory.
type Config struct {
	// Nodes is the number of nodes, up to NodesMax. 0 means 1.
	Nodes int
	// Dir holds the data directories node1, node2 and so on, which must not exist yet. If it is
	// empty, a temporary directory is used, which Close removes.
	Dir string
	// Port is the Kafka port of node 1 on 127.0.0.1, and the other nodes use the following ports. 0
	// picks free ports, as for all peer listeners.
	Port int
	// HTTP gives each node an HTTP server with the console, on the ports from HTTPPort on as for Port.
	HTTP     bool
	HTTPPort int
	// Version is the version that the HTTP servers report.
	Version string
	// Schemas, if set, decodes records for the HTTP servers. The caller closes it.
	Schemas *schemaregistry.Decoder
	// Panics is broker.Config.Panics, for all nodes.
	Panics *panics.Guard
	// Settings are static broker settings by Kafka name, for all nodes. They override
	// defaultSettings.
	Settings map[string]string
	// Memory sizes the memory budgets of each node.
	Memory memlimit.Plan
	// NoSync skips fsyncs. Data then survives Kill, but not a crash of the machine. Slow still
	// applies.
	NoSync bool
	// Logger receives the logs of all nodes, with the attribute "broker" set to the node ID. If it
	// is nil, nothing is logged.
	Logger *slog.Logger
	// OnFailure, if set, is called when a node fails on its own, for example after a write error.
	// The node is killed, and Close returns the error too. It wraps ErrNodeFailed. OnFailure must
	// not block or call the Cluster. It may be called concurrently, but not after Close has
	// returned.
	OnFailure func(error)
	// Configure, if set, may change a node's configuration, except for OnFatal, before each of its
	// starts. It must not call the Cluster. Faults reach a node through FS, Bind, Dial and
	// DropProduceResponse, so they do not affect what replaces those.
	Configure func(node int, cfg *broker.Config)

	fs vfs.FS // nil: the operating system's
}

// defaultSettings replace the defaults that suit only a long-lived broker with a disk of its own.
var defaultSettings = map[string]string{
	// A nearly full disk must not reject writes, and a start must not allocate 64 MiB.
	"disk.low.water.bytes": "1048576",
	"disk.reserve.bytes":   "4096",
	"wal.bytes":            "2097152",
	// The first consumer group would otherwise wait for 50 partitions, and each group for 3 s.
	"offsets.topic.num.partitions":     "1",
	"group.initial.rebalance.delay.ms": "0",
	// Likewise the first transaction.
	"transaction.state.log.num.partitions": "1",
}

// openFiles returns the number of data files that each node of a cluster keeps open. The nodes
// share the descriptors of one process with their clients and with other clusters, so they get at
// most a quarter of the limit.
func openFiles(nodes int) int {
	const perNodeMax = 128
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return perNodeMax
	}
	return max(1, int(min(limit.Cur/4/uint64(nodes), perNodeMax)))
}

// CheckNodes returns an error unless a cluster can have this number of nodes.
func CheckNodes(nodes int) error {
	if nodes < 1 || nodes > NodesMax {
		return fmt.Errorf("invalid number of nodes %d: must be from 1 to %d", nodes, NodesMax)
	}
	return nil
}

// CheckPort returns an error unless port is a valid Config.Port for this number of nodes.
func CheckPort(port, nodes int) error {
	if last := math.MaxUint16 - nodes + 1; port < 0 || port > last {
		return fmt.Errorf("invalid port %d: must be from 0 to %d", port, last)
	}
	return nil
}

// resolve validates c and returns a copy with the defaults filled in.
func (c Config) resolve() (Config, error) {
	c.Nodes = cmp.Or(c.Nodes, 1)
	if err := CheckNodes(c.Nodes); err != nil {
		return c, err
	}
	if err := cmp.Or(CheckPort(c.Port, c.Nodes), CheckPort(c.HTTPPort, c.Nodes)); err != nil {
		return c, err
	}
	given := c.Settings
	c.Settings = maps.Clone(defaultSettings)
	maps.Copy(c.Settings, given)
	if err := broker.CheckSettings(c.Settings); err != nil {
		return c, err
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.fs == nil {
		c.fs = vfs.OS()
	}
	if c.OnFailure == nil {
		c.OnFailure = func(error) {}
	}
	return c, nil
}

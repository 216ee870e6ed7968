// Package admin describes the cluster to an operator, moves replicas, and recovers from lost nodes.
//
// Each operation gathers facts from the metadata and from calls to the nodes, makes a plan, and
// commits that plan as metadata commands. It never touches a replica. To decommission node 3, for
// example, ChangeNodeState only records the wish. The mover on the metadata leader then commits new
// placements, the nodes follow them, and the mover removes node 3 once it is empty. Because all
// progress is in the metadata, another node can go on after a crash.
package admin

import (
	"context"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Node is what an Admin needs from the node that it runs on. See node.Node for the methods.
type Node interface {
	survey.Asker
	NodeID() int32
	ClusterID() string
	Metadata() *metaclient.Client
	Brokers() []metadata.Broker
	LocalQuorum() adminapi.Quorum
	InheritSettings(ctx context.Context, node int32) error

	Peers() []transport.Peer
	Up(node int32) bool
	Available(node int32) bool
	Reachable(node int32) bool
	RunningNodes(ctx context.Context) (map[int32]bool, error)

	PartitionsMax(node int32) int
	CheckPartitionLimits(loads, added metadata.Loads) (node int32, err error)
}

// Config has the values that the node was opened with.
type Config struct {
	Settings settings.Values
	Random   io.Reader
	Logger   *slog.Logger
}

// Admin serves an operator's requests on one node. It is safe for concurrent use.
type Admin struct {
	node   Node
	client *metaclient.Client
	cfg    Config

	withoutSpace atomic.Int64 // see MovesWithoutSpace
}

// New returns the Admin of an open node. It starts nothing; see RunMover.
func New(node Node, cfg Config) *Admin { return &Admin{node: node, client: node.Metadata(), cfg: cfg} }

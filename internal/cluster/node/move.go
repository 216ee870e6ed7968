package node

import (
	"context"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moves"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

// moveParts connects the metadata group's loop to the parts of package moves.
type moveParts struct {
	// announced is the metadata index of the latest placement change. The loop stores it before the
	// View shows the change.
	announced atomic.Uint64
	// quorum is the placement of the metadata group.
	quorum atomic.Pointer[metadata.Placement]

	copies   *copyspace.Gate
	driver   *moves.Driver
	reviewer *moves.CopyReviewer
	retirer  *moves.Retirer
	throttle *moves.Throttle
}

// initMoves creates the parts that follow the placements. It must follow initRepair.
func (n *Node) initMoves() {
	m := &n.moves
	m.quorum.Store(new(n.dir.FoundingPlacement()))
	m.copies = copyspace.NewGate(n.space)

	meta := moves.Metadata{View: n.Topics, LatestView: n.announcedView, Confirm: n.Refresh, Execute: n.Execute}
	ask := func(ctx context.Context, node int32, request survey.Request) ([]survey.Replica, error) {
		return survey.Ask(ctx, n, node, request)
	}
	verifications := moves.NewVerifications(ask)

	// These work for the local leaders.
	m.driver = moves.NewDriver(moves.DriverConfig{
		Self:          n.NodeID(),
		Metadata:      meta,
		Member:        n.members.Get,
		Verifications: verifications,
		Rejoins:       &moves.RejoinFilter{Quorum: m.quorum.Load, Peers: n, Logger: n.env.Logger},
		OnSettled:     n.balancer.Wake,
		Logger:        n.events.Logger,
	})
	m.throttle = moves.NewThrottle(moves.ThrottleConfig{
		Self:      n.NodeID(),
		Static:    n.cfg.Settings,
		Effective: n.settings,
		View:      n.Topics,
		Leaders:   n.leaders,
		Now:       n.env.Clock.Now,
	})

	// These work for the replicas that leave and arrive.
	m.retirer = moves.NewRetirer(moves.RetirerConfig{
		Dir:           n.dir,
		Metadata:      meta,
		Up:            n.Up,
		Verifications: verifications,
		Gate:          m.copies,
		CopyRoom:      n.space.CopyRoom,
		Logger:        n.events.Logger,
	})
	m.reviewer = moves.NewCopyReviewer(moves.CopyReviewerConfig{
		Self:          n.NodeID(),
		Metadata:      meta,
		Peers:         n,
		Leaders:       n.leaders,
		LocalReplicas: n.localReplicas,
		Gate:          m.copies,
		Retirer:       m.retirer,
		CopyRoom:      n.space.CopyRoom,
		Download:      n.repair.logs.DownloadProgress,
		RebuildOnly:   n.repair.rebuilds.RequestOnly,
		Logger:        n.events.Logger,
	})
}

// startMoveTasks runs the tasks of n.moves until the node is closed.
func (n *Node) startMoveTasks() {
	n.run(n.moves.driver.Run)
	n.run(n.moves.retirer.Run)
	if n.cluster.multiNode() {
		n.run(n.moves.reviewer.Run)
	}
}

// announce reports that the metadata up to index may have changed a placement. It does not block.
func (m *moveParts) announce(index raftid.Index) {
	m.announced.Store(uint64(index))
	m.driver.Wake()
	m.reviewer.Wake()
	m.retirer.Wake()
}

// announcedView returns a View with every announced change. It fails only if the node is closed.
func (n *Node) announcedView() (*metadata.View, error) {
	err := n.metadata.WaitApplied(n.running, raftid.Index(n.moves.announced.Load()))
	return n.Topics(), err
}

// quorumChanged records the placement of the metadata group. The metadata group's loop calls it.
func (n *Node) quorumChanged(view *metadata.View) {
	p, ok := view.Placement(metadata.MetadataGroup)
	if !ok {
		p = n.dir.FoundingPlacement()
	}
	n.events.Metadata.QuorumMoved(*n.moves.quorum.Swap(&p), p)
}

// metadataVoters returns the nodes that vote in the metadata group, as last reported.
func (m *moveParts) metadataVoters() []int32 { return metadata.NodesOf(m.quorum.Load().Voters) }

// retireFiles is localreplicas.WorkerConfig.Retire.
func (n *Node) retireFiles(slot localreplicas.Slot, next raftid.Replica) error {
	return n.moves.retirer.Retire(n.running, slot, next)
}

// CopiesWithoutSpace returns the number of local replicas whose copy waits for disk space.
func (n *Node) CopiesWithoutSpace() int { return len(n.moves.copies.Waiting()) }

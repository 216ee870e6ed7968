package node

import (
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// moves connects the metadata group's loop to the tasks that follow the placements.
type moves struct {
	// announced is the metadata index of the latest placement change. The loop stores it before the
	// View shows the change.
	announced atomic.Uint64
	// quorum is the placement of the metadata group, also at cluster version 1.
	quorum atomic.Pointer[metadata.Placement]
	// changed triggers the reconciler, and sweep the removal of files that were set aside, if
	// hasAside is set. Their capacity is 1.
	changed, sweep chan struct{}
	hasAside       atomic.Bool
	rebuilds       rebuilder
	verifier       verifier
	// rebuilt and removed count local replicas for Stats.
	rebuilt, removed atomic.Int64
	// newerMetadata has the replicas that withoutNewerMetadata has logged.
	newerMetadata sync.Map
}

func (m *moves) init(founding metadata.Placement) {
	m.quorum.Store(&founding)
	m.changed, m.sweep = make(chan struct{}, 1), make(chan struct{}, 1)
	m.verifier.added = make(chan struct{}, 1)
	m.rebuilds.init()
}

// announce reports that the metadata up to index may have changed a placement. It does not block.
func (m *moves) announce(index seglog.Index) {
	m.announced.Store(uint64(index))
	workqueue.Signal(m.changed)
	if m.hasAside.Load() {
		workqueue.Signal(m.sweep)
	}
}

// announcedView returns a View with every announced change. It fails only if the node is closed.
func (n *Node) announcedView() (*metadata.View, error) {
	err := n.metadata.WaitApplied(n.running, seglog.Index(n.moves.announced.Load()))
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

// startMoveTasks runs the tasks of n.moves until the node is closed.
func (n *Node) startMoveTasks() {
	d := &reconcileDriver{node: n, groups: map[seglog.GroupID]*unsettledGroup{}, reported: make(chan struct{}, 1)}
	d.verifyCalls = make(chan struct{}, verifyCallsMax)
	n.tasks.Go(d.run)
	n.tasks.Go(d.runReports)
	n.tasks.Go(n.moves.rebuilds.run)
	n.tasks.Go(n.moves.verifier.run)
	n.tasks.Go(n.runSweeps)
}

// metadataVoters returns the nodes that vote in the metadata group, as last reported.
func (m *moves) metadataVoters() []int32 { return metadata.NodesOf(m.quorum.Load().Voters) }

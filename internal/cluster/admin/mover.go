package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

const (
	// moverInterval is the time of one round. The mover counts rounds instead of reading a clock,
	// so that its own pause makes no node look dead.
	moverInterval = time.Second
	// joinQuiet is how long no node must have joined or returned before balancing, so that nodes
	// that are started together are balanced once.
	joinQuiet = 10 * time.Second
	// replicaBalanceInterval is the interval of replica.balance=always.
	replicaBalanceInterval = 5 * time.Minute
	// steadyAfter is how long a node must have been back before its evacuation is withdrawn, so that
	// a node that keeps crashing is still emptied.
	steadyAfter = 10 * time.Second
	// measureInterval is how often the mover measures the disks again while moves wait or run.
	measureInterval = 5 * time.Second
	// moverTimeout limits the metadata changes of one round.
	moverTimeout = 10 * time.Second
)

// mover starts the moves that need no operator: it empties decommissioning and dead nodes, adds the
// replicas that partitions lack, and balances. Every node runs one, to know how long its peers have
// been silent, and that of the metadata leader acts.
type mover struct {
	*Admin
	silence, uptime map[int32]time.Duration
	brokers         int           // in the previous round
	quiet           time.Duration // since their number has changed, or a node that awaits balancing has returned
	// unbalanced is the time since the last balancing.
	unbalanced time.Duration
	// planned is the latest cluster that needed no new move, and unmeasured the time since then.
	planned    moveplan.Cluster
	unmeasured time.Duration
	stranded   map[int32]int // as last logged
	failures   loglimit.Limiter
}

// RunMover runs the mover until ctx ends, which must be before the node closes. A node without a
// peer listener needs none.
func (a *Admin) RunMover(ctx context.Context) {
	m := &mover{
		Admin:    a,
		silence:  map[int32]time.Duration{},
		uptime:   map[int32]time.Duration{},
		failures: loglimit.Limiter{Interval: time.Minute},
	}
	workqueue.Repeat(ctx, moverInterval, nil, func() { m.round(ctx) })
}

func (m *mover) round(running context.Context) {
	cluster := m.observe()
	if m.client.Leader() != transport.NodeID(m.node.NodeID()) || !m.client.LeaseValid() {
		m.withoutSpace.Store(0)
		return
	}
	ctx, cancel := context.WithTimeout(running, moverTimeout)
	defer cancel()
	err := cmp.Or(m.markNodes(ctx, cluster), m.place(ctx, cluster), m.reroute(ctx), m.removeEmptyNodes(ctx), m.balance(ctx))
	if err == nil || running.Err() != nil {
		return
	}
	if _, ok := m.failures.Allow(monotonic.Now()); ok {
		m.node.Events().Warn("failed to move replicas; will retry", "error", err)
	}
}

// observe advances the mover's times by one round, and returns the cluster with its dead nodes.
func (m *mover) observe() moveplan.Cluster {
	cluster, limit := m.clusterForPlans(), m.cfg.Settings.NodeDead
	for id, node := range cluster.Nodes {
		m.silence[id] += moverInterval
		if node.Up {
			if member, _ := cluster.View.Node(id); member.AwaitsBalancing && m.silence[id] > moverInterval {
				m.quiet = 0
			}
			delete(m.silence, id)
			m.uptime[id] += moverInterval
		} else {
			delete(m.uptime, id)
		}

		node.Steady = m.uptime[id] >= steadyAfter
		node.Dead = limit >= 0 && m.silence[id] > limit
		cluster.Nodes[id] = node
	}

	m.quiet += moverInterval
	m.unmeasured += moverInterval
	m.unbalanced += moverInterval
	if len(cluster.Nodes) != m.brokers {
		m.brokers, m.quiet = len(cluster.Nodes), 0
	}
	return cluster
}

// markNodes lets the dead nodes whose replicas have another place await balancing, so that they are
// refilled if they return. It also ends an operator's wait for a node that has returned.
func (m *mover) markNodes(ctx context.Context, c moveplan.Cluster) error {
	var marked []int32
	for _, node := range c.View.Nodes() {
		evacuated := c.Nodes[node.ID].Dead && !node.AwaitsBalancing && hasSpareNode(c.View, node.ID)
		if evacuated || node.Awaited && c.Nodes[node.ID].Steady {
			marked = append(marked, node.ID)
		}
	}

	if len(marked) == 0 {
		return nil
	}
	return m.client.Execute(ctx, &metadata.Reassign{Unbalanced: marked})
}

// hasSpareNode reports whether a node has a partition that keeps a majority without it, and that is
// not on all nodes.
func hasSpareNode(view *metadata.View, node int32) bool {
	staying := len(view.StayingBrokers())
	return anyPartition(view, func(p metadata.Partition) bool {
		return slices.Contains(p.Replicas, node) && p.ReplicationFactor() > 2 && p.ReplicationFactor() < staying
	})
}

// place withdraws obsolete moves, empties dead and decommissioning nodes, and adds the replicas that
// partitions lack.
func (m *mover) place(ctx context.Context, c moveplan.Cluster) error {
	automatic := func(p metadata.Partition) bool { return !p.Settled() && p.Placement().Reason != metadata.ByOperator }
	if c.View == m.planned.View && maps.Equal(c.Nodes, m.planned.Nodes) && m.unmeasured < measureInterval {
		return nil
	}

	var backlog moveplan.Backlog
	if mayHaveBacklog(c) || anyPartition(c.View, automatic) {
		m.measure(ctx, &c)

		// One plan changes the room and the revisions for the next, so a round carries out only one.
		for _, step := range []struct {
			plan    func(moveplan.Cluster) []metadata.Move
			message string
		}{
			{moveplan.Withdraw, "canceling moves that are no longer needed or no longer fit"},
			{moveplan.Redirect, "choosing other nodes for copies that no longer fit"},
			{moveplan.Evacuate, "moving replicas from decommissioning or dead nodes"},
			{moveplan.Grow, "adding replicas to partitions below their replication factor"},
		} {
			if moves := step.plan(c); len(moves) > 0 {
				m.node.Events().Info(step.message, "partitions", len(moves))
				return m.Reassign(ctx, moves)
			}
		}
		backlog = moveplan.FindBacklog(c)
	}

	m.planned = c
	m.unmeasured = 0
	m.reportBacklog(backlog)
	return nil
}

func (m *mover) reroute(ctx context.Context) error {
	c := m.clusterForPlans()
	if len(c.Faulty) == 0 || !anyPartition(c.View, isMoving) {
		return nil
	}
	moves := moveplan.Reroute(c)
	if len(moves) == 0 {
		return nil
	}
	m.node.Events().Warn("keeping intact replicas in place of faulty ones that were to stay", "partitions", len(moves))
	return m.Reassign(ctx, moves)
}

// reportBacklog logs the waits that are new, and updates MovesWithoutSpace.
func (m *mover) reportBacklog(b moveplan.Backlog) {
	for node, replicas := range b.Stranded {
		if m.stranded[node] == 0 {
			m.node.Events().Warn("decommission waits for a spare node that is up, has disk space and is below partition.max.per.node",
				"node", node, "replicas", replicas)
		}
	}
	m.stranded = b.Stranded

	before := m.withoutSpace.Swap(int64(len(b.LacksSpace)))
	if before == 0 && len(b.LacksSpace) > 0 {
		m.node.Events().Warn("no node has the disk space for new replicas; waiting", "partitions", len(b.LacksSpace))
	}
}

// removeEmptyNodes completes decommissions.
func (m *mover) removeEmptyNodes(ctx context.Context) error {
	view := m.node.Topics()
	for _, node := range view.Nodes() {
		if node.State != metadata.NodeDecommissioning || view.CheckRemoval(node) != nil {
			continue
		}
		if err := m.node.InheritSettings(ctx, node.ID); err != nil {
			return err
		}
		if err := m.ChangeNodeState(ctx, node.ID, "", metadata.NodeRemoved); err != nil {
			return err
		}
		m.node.Events().Info("node decommissioned", "node", node.ID)
	}
	return nil
}

// balance balances for the nodes that have joined or returned after their evacuation, or when the
// interval has passed. A plan leaves out partitions that are moving, so the nodes await balancing
// until a plan has seen none.
func (m *mover) balance(ctx context.Context) error {
	view, mode := m.node.Topics(), m.cfg.Settings.ReplicaBalance
	joined := m.awaitingBalance(view)
	switch due := mode == settings.BalanceAlways && m.unbalanced >= replicaBalanceInterval; {
	case m.quiet < joinQuiet || len(joined) == 0 && !due:
		return nil
	case mode == settings.BalanceOff:
		return m.client.Execute(ctx, &metadata.Reassign{Balanced: joined})
	}
	m.quiet, m.unbalanced = 0, 0

	c := m.clusterForPlans()
	m.measure(ctx, &c)
	moves := moveplan.Balance(c, metadata.ForBalance)
	if left := moveplan.CountWithoutSpace(c, moves); left > 0 {
		m.node.Events().Warn("balancing leaves out partitions for lack of disk space; free some and run `oncemq cluster rebalance`", "partitions", left)
	}
	if len(moves) > 0 {
		m.node.Events().Info("balancing replicas", "partitions", len(moves))
		if err := m.Reassign(ctx, moves); err != nil {
			return err
		}
	}

	if len(joined) == 0 || anyPartition(c.View, isMoving) {
		return nil
	}
	return m.client.Execute(ctx, &metadata.Reassign{Balanced: joined})
}

// awaitingBalance returns the available nodes that have joined or returned since the last balancing.
func (a *Admin) awaitingBalance(view *metadata.View) (nodes []int32) {
	for _, node := range view.Nodes() {
		if _, registered := view.Broker(node.ID); node.AwaitsBalancing && registered && a.node.Available(node.ID) {
			nodes = append(nodes, node.ID)
		}
	}
	return nodes
}

func isMoving(p metadata.Partition) bool { return !p.Settled() }

func anyPartition(view *metadata.View, matches func(metadata.Partition) bool) bool {
	return slices.ContainsFunc(view.All(), func(t *metadata.Topic) bool { return slices.ContainsFunc(t.Partitions, matches) })
}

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
	"github.com/oncemq/oncemq/internal/cluster/planner"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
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
	// moverTimeout limits the metadata changes of one round.
	moverTimeout = 10 * time.Second
)

// mover starts the moves that need no operator: it empties decommissioning and dead nodes, adds the
// replicas that partitions lack, and balances. Every node runs one, to know how long its peers have
// been silent, and that of the metadata leader acts.
type mover struct {
	*Admin
	silence map[int32]time.Duration
	brokers int           // in the previous round
	quiet   time.Duration // since their number has changed, or a node that awaits balancing has returned
	// unbalanced is the time since the last balancing.
	unbalanced time.Duration
	// planned is the cluster for which there was nothing to evacuate.
	planned  planner.Cluster
	stranded map[int32]int // as last logged
	failures loglimit.Limiter
}

// RunMover runs the mover until ctx ends, which must be before the node closes. A node without a
// peer listener needs none.
func (a *Admin) RunMover(ctx context.Context) {
	m := &mover{Admin: a, silence: map[int32]time.Duration{}, failures: loglimit.Limiter{Interval: time.Minute}}
	workqueue.Repeat(ctx, moverInterval, nil, func() { m.round(ctx) })
}

func (m *mover) round(running context.Context) {
	cluster := m.observe()
	if cluster.View.Version() < metadata.Version2 || m.client.Leader() != transport.NodeID(m.node.NodeID()) || !m.client.LeaseValid() {
		return
	}
	ctx, cancel := context.WithTimeout(running, moverTimeout)
	defer cancel()
	err := cmp.Or(m.evacuate(ctx, cluster), m.reroute(ctx), m.grow(ctx), m.removeEmptyNodes(ctx), m.balance(ctx))
	if err == nil || running.Err() != nil {
		return
	}
	if _, ok := m.failures.Allow(monotonic.Now()); ok {
		m.node.Events().Warn("failed to move replicas; will retry", "error", err)
	}
}

// observe advances the mover's times by one round, and returns the cluster with its dead nodes.
func (m *mover) observe() planner.Cluster {
	cluster, limit := m.plannerCluster(), m.cfg.Settings.NodeDead
	for id, node := range cluster.Nodes {
		m.silence[id] += moverInterval
		if node.Up {
			if member, _ := cluster.View.Node(id); member.AwaitsBalancing && m.silence[id] > moverInterval {
				m.quiet = 0
			}
			delete(m.silence, id)
		}
		node.Dead = limit >= 0 && m.silence[id] > limit
		cluster.Nodes[id] = node
	}
	m.quiet += moverInterval
	m.unbalanced += moverInterval
	if len(cluster.Nodes) != m.brokers {
		m.brokers, m.quiet = len(cluster.Nodes), 0
	}
	return cluster
}

func (m *mover) evacuate(ctx context.Context, c planner.Cluster) error {
	var leaving, unbalanced []int32
	for _, node := range c.View.Nodes() {
		if node.State == metadata.NodeDecommissioning || c.Nodes[node.ID].Dead {
			leaving = append(leaving, node.ID)
		}
		if c.Nodes[node.ID].Dead && !node.AwaitsBalancing {
			unbalanced = append(unbalanced, node.ID)
		}
	}
	if len(leaving) == 0 || c.View == m.planned.View && maps.Equal(c.Nodes, m.planned.Nodes) {
		return nil
	}
	moves := planner.Evacuate(c)
	if len(moves) == 0 {
		m.planned = c
		m.logStranded(planner.Stranded(c))
		return nil
	}
	if len(unbalanced) > 0 { // so that they are refilled if they return
		if err := m.client.Execute(ctx, &metadata.Reassign{Unbalanced: unbalanced}); err != nil {
			return err
		}
	}
	m.node.Events().Info("moving replicas from decommissioning or dead nodes", "nodes", leaving, "partitions", len(moves))
	return m.Reassign(ctx, moves)
}

func (m *mover) reroute(ctx context.Context) error {
	c := m.plannerCluster()
	if len(c.Faulty) == 0 || !slices.ContainsFunc(c.View.All(), isMoving) {
		return nil
	}
	moves := planner.Reroute(c)
	if len(moves) == 0 {
		return nil
	}
	m.node.Events().Warn("keeping intact replicas in place of faulty ones that were to stay", "partitions", len(moves))
	return m.Reassign(ctx, moves)
}

// grow adds replicas to the partitions that are below their replication factor, as after a restore.
func (m *mover) grow(ctx context.Context) error {
	if !planner.MayGrow(m.node.Topics()) {
		return nil
	}

	moves := planner.Grow(m.plannerCluster())
	if len(moves) == 0 {
		return nil
	}

	m.node.Events().Info("adding replicas to partitions below their replication factor", "partitions", len(moves))
	return m.Reassign(ctx, moves)
}

func (m *mover) logStranded(stranded map[int32]int) {
	for node, replicas := range stranded {
		if m.stranded[node] == 0 {
			m.node.Events().Warn("decommission waits for a spare node that is up and below partition.max.per.node", "node", node, "replicas", replicas)
		}
	}
	m.stranded = stranded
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
	var joined []int32
	for _, node := range view.Nodes() {
		if _, registered := view.Broker(node.ID); node.AwaitsBalancing && registered && m.node.Available(node.ID) {
			joined = append(joined, node.ID)
		}
	}
	switch due := mode == settings.BalanceAlways && m.unbalanced >= replicaBalanceInterval; {
	case m.quiet < joinQuiet || len(joined) == 0 && !due:
		return nil
	case mode == settings.BalanceOff:
		return m.client.Execute(ctx, &metadata.Reassign{Balanced: joined})
	}
	m.quiet, m.unbalanced = 0, 0
	moves, err := m.Rebalance(ctx, adminapi.RebalanceArguments{})
	if err != nil {
		return err
	}
	if len(moves) > 0 {
		m.node.Events().Info("balancing replicas", "partitions", len(moves))
	}
	if len(joined) == 0 || slices.ContainsFunc(view.All(), isMoving) {
		return nil
	}
	return m.client.Execute(ctx, &metadata.Reassign{Balanced: joined})
}

func isMoving(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return !p.Settled() })
}

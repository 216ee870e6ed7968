package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Errors of a preferred leader election.
var (
	// ErrNoLeader means that the partition has no known leader: LEADER_NOT_AVAILABLE (5).
	ErrNoLeader = errors.New("partition has no leader")
	// ErrElectionNotNeeded means that the preferred replica already leads: ELECTION_NOT_NEEDED
	// (84).
	ErrElectionNotNeeded = errors.New("preferred replica is already the leader")
	// ErrPreferredNotAvailable means that the preferred replica is not in the ISR, or its node is
	// down or drained: PREFERRED_LEADER_NOT_AVAILABLE (80).
	ErrPreferredNotAvailable = errors.New("preferred replica is not in sync, or its node is drained")
)

const (
	// transferTimeout limits one leadership transfer. It is one election timeout, after which Raft
	// aborts the transfer itself.
	transferTimeout = time.Second
	// electAttempts is how often ElectLeader tries. A lagging replica stays in the ISR for a while,
	// and may decline.
	electAttempts = 4
	// The number of concurrent transfers for leader balancing and for Drain.
	balanceConcurrency, drainConcurrency = 16, 64
	// transferCallsMax limits the transfers that a node requests from its peers at a time. Like
	// forwardingMax, it leaves room for the calls that renew the lease.
	transferCallsMax = 16
	// drainTimeout limits Drain. drainRoundMin spaces its rounds while transfers are declined.
	drainTimeout, drainRoundMin = 10 * time.Second, 100 * time.Millisecond
)

// ElectLeader transfers a partition's leadership to its preferred replica, and returns when this
// node sees that replica lead. Errors are ErrNoLeader, ErrElectionNotNeeded,
// ErrPreferredNotAvailable, and ctx's, after which the transfer may still succeed.
func (n *Node) ElectLeader(ctx context.Context, t *metadata.Topic, partition int32) error {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return fmt.Errorf("%w: %s/%d", metadata.ErrUnknownTopic, t.Name, partition)
	}
	preferred := t.Partitions[partition].Replicas[0]
	if n.Leadership(t, partition).Leader == preferred {
		return ErrElectionNotNeeded
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	for range electAttempts {
		if err := n.requestTransfer(ctx, t, partition, preferred); err != nil {
			return err
		}
		attemptCtx, cancel := context.WithTimeout(ctx, transferTimeout)
		err := n.awaitLeadership(attemptCtx, t, partition, func(l Leadership) bool { return l.Leader == preferred })
		cancel()
		if err == nil || ctx.Err() != nil || n.running.Err() != nil {
			return err
		}
	}
	return fmt.Errorf("%w: %s/%d, node %d did not accept leadership", ErrPreferredNotAvailable, t.Name, partition, preferred)
}

// requestTransfer asks a partition's leader, local or remote, to transfer its leadership.
func (n *Node) requestTransfer(ctx context.Context, t *metadata.Topic, partition, to int32) error {
	known := n.Leadership(t, partition)
	switch {
	case known.Leader == -1:
		return fmt.Errorf("%w: %s/%d", ErrNoLeader, t.Name, partition)
	case known.Leader == to:
		return nil
	case slices.Contains(known.Corrupt, to):
		return fmt.Errorf("%w: %s/%d, the replica on node %d is corrupt", ErrPreferredNotAvailable, t.Name, partition, to)
	case !slices.Contains(known.InSync, to) || n.avoidsLeadership(to) || n.leaders.Draining(uint32(to)):
		return fmt.Errorf("%w: %s/%d, node %d", ErrPreferredNotAvailable, t.Name, partition, to)
	}
	group := seglog.GroupID(t.Partitions[partition].Group)
	if known.Leader == n.NodeID() {
		return n.transfer(group, to)
	}
	body := binary.BigEndian.AppendUint64(nil, uint64(group))
	body = binary.BigEndian.AppendUint32(body, uint32(to))
	select {
	case n.transferCalls <- struct{}{}:
		defer func() { <-n.transferCalls }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if _, err := n.Call(ctx, known.Leader, peercall.Transfer, body); err != nil {
		return fmt.Errorf("%w: %s/%d, leadership transfer from node %d failed: %w",
			ErrNoLeader, t.Name, partition, known.Leader, err)
	}
	return nil
}

// serveTransfer serves a peercall.Transfer. The request is the Raft group as u64 and the
// transferee's node as u32.
func (n *Node) serveTransfer(body []byte) error {
	if len(body) != 12 {
		return fmt.Errorf("invalid transfer request of %d bytes", len(body))
	}
	return n.transfer(seglog.GroupID(binary.BigEndian.Uint64(body)), int32(binary.BigEndian.Uint32(body[8:])))
}

// transfer starts a leadership transfer of a Raft group that this node leads.
func (n *Node) transfer(group seglog.GroupID, to int32) error {
	r, ok := n.members.Get(group)
	if !ok {
		return ErrNoLeader
	}
	leadership := r.Leadership()
	if !slices.Contains(n.transferees(leadership), to) {
		return fmt.Errorf("%w: node %d", ErrPreferredNotAvailable, to)
	}
	r.ElectLeader(newestOn(leadership.InSync, to))
	return nil
}

// transferees returns the nodes that can take over from a local leader: in the ISR, connected and
// not draining. It returns nil if the local replica does not lead.
func (n *Node) transferees(l raftgroup.Leadership) []int32 {
	if !n.isLocal(l.Leader) {
		return nil
	}
	var nodes []int32
	for _, id := range l.InSync {
		node := id.Node()
		if !n.isLocal(id) && n.cluster.transport.Connected(transport.NodeID(node)) && !n.leaders.Draining(uint32(node)) &&
			!n.avoidsLeadership(node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// transferAll runs leadership transfers with limited concurrency, and waits at most transferTimeout
// for each.
func (n *Node) transferAll(ctx context.Context, groups []plannedTransfer, concurrency int) {
	var all sync.WaitGroup
	free := make(chan struct{}, concurrency)
	for _, g := range groups {
		select {
		case free <- struct{}{}:
		case <-ctx.Done():
			all.Wait()
			return
		}
		all.Go(func() {
			defer func() { <-free }()
			to := newestOn(g.member.Leadership().InSync, g.to)
			if to == 0 {
				return
			}
			select {
			case <-g.member.TransferLeadership(to):
			case <-time.After(transferTimeout):
			case <-ctx.Done():
			}
		})
	}
	all.Wait()
}

// plannedTransfer is a Raft group that this node leads, and its transferee.
type plannedTransfer struct {
	member raftgroup.Member
	to     int32
}

// Drain transfers every leadership that another node can take, so that a shutdown causes no
// election. It returns when none is left, when ctx ends, or after 10 s. It may be called
// repeatedly.
func (n *Node) Drain(ctx context.Context) {
	if !n.cluster.multiNode() {
		return
	}
	n.draining.Store(true)
	for _, p := range n.Peers() {
		// a peer that misses this may, at worst, transfer leadership back
		n.cluster.transport.Notify(p.ID, notifyDraining, nil)
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	for round := 0; ctx.Err() == nil && n.running.Err() == nil; round++ {
		rest := n.drainTransfers(round)
		if len(rest) == 0 {
			return
		}
		pause := time.After(drainRoundMin)
		n.transferAll(ctx, rest, drainConcurrency)
		if len(n.drainTransfers(round)) > 0 {
			<-pause
		}
	}
}

// drainTransfers returns the Raft groups led here that another node could take over. Round 0 picks
// the first eligible node in assignment order, and each later round the next one, since a node may
// be connected but stalled.
func (n *Node) drainTransfers(round int) []plannedTransfer {
	var list []plannedTransfer
	add := func(g seglog.GroupID, r raftgroup.Member, order []int32) {
		faulty := func(node int32) bool { return n.leaders.Fault(uint32(node), g) != 0 }
		candidates := slices.DeleteFunc(n.transferees(r.Leadership()), faulty)
		if len(candidates) == 0 {
			return
		}
		slices.SortFunc(candidates, func(a, b int32) int { return cmp.Compare(slices.Index(order, a), slices.Index(order, b)) })
		list = append(list, plannedTransfer{r, candidates[round%len(candidates)]})
	}
	for _, t := range n.placer.Sets() {
		for slot := range t.Slots() {
			p := slot.Partition()
			if r, ok := n.members.Get(seglog.GroupID(p.Group)); ok {
				add(seglog.GroupID(p.Group), r, p.Replicas)
			}
		}
	}
	add(metadataGroup, n.metadata, n.moves.metadataVoters())
	return list
}

// nodeStateInterval is how often a node looks whether an operator has drained it.
const nodeStateInterval = time.Second

// avoidsLeadership reports whether an operator has drained a node or is decommissioning it.
func (n *Node) avoidsLeadership(node int32) bool {
	member, ok := n.Topics().Node(node)
	return ok && member.State != metadata.NodeActive
}

// followNodeState keeps leadership away from this node while an operator wants that, until the node
// is closed.
func (n *Node) followNodeState() {
	round := 0
	workqueue.Repeat(n.running, nodeStateInterval, nil, func() {
		drained := n.avoidsLeadership(n.NodeID())
		switch was := n.drained.Swap(drained); {
		case drained && !was:
			n.env.Logger.Info("node is drained or decommissioning; transferring leadership")
		case was && !drained:
			n.env.Logger.Info("node is active again; accepting leadership")
			n.announceStatus()
		}
		if drained {
			n.transferAll(n.running, n.drainTransfers(round), drainConcurrency)
			round++
		}
	})
}

// handOver transfers the leadership of a replica, if it has it and another node can take it.
func (n *Node) handOver(ctx context.Context, r raftgroup.Member) {
	if to := n.transferees(r.Leadership()); len(to) > 0 {
		n.transferAll(ctx, []plannedTransfer{{r, to[0]}}, 1)
	}
}

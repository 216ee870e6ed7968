package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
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
	// electAttempts is how often ElectLeader tries. A lagging replica stays in the ISR for a while,
	// and may decline.
	electAttempts = 4
	// transferCallsMax limits the transfers that a node requests from its peers at a time. Like
	// forwardingMax, it leaves room for the calls that renew the lease.
	transferCallsMax = 16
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
		attemptCtx, cancel := context.WithTimeout(ctx, leadership.TransferTimeout)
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
	group := raftid.Group(t.Partitions[partition].Group)
	if known.Leader == n.NodeID() {
		return n.transfer(group, to)
	}
	body := binary.BigEndian.AppendUint64(nil, uint64(group))
	body = binary.BigEndian.AppendUint32(body, uint32(to))
	select {
	case n.leading.calls <- struct{}{}:
		defer func() { <-n.leading.calls }()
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
	return n.transfer(raftid.Group(binary.BigEndian.Uint64(body)), int32(binary.BigEndian.Uint32(body[8:])))
}

// transfer starts a leadership transfer of a Raft group that this node leads.
func (n *Node) transfer(group raftid.Group, to int32) error {
	r, ok := n.members.Get(group)
	if !ok {
		return ErrNoLeader
	}
	if !n.leading.transfers.Elect(r, to) {
		return fmt.Errorf("%w: node %d", ErrPreferredNotAvailable, to)
	}
	return nil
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
		n.cluster.transport.Notify(p.ID, peercall.NotifyDraining, nil)
	}
	n.leading.transfers.Drain(ctx)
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
			n.leading.transfers.DrainRound(n.running, round)
			round++
		}
	})
}

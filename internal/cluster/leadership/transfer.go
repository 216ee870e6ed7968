package leadership

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// TransferTimeout limits one leadership transfer. It is one election timeout, after which Raft
	// aborts the transfer itself.
	TransferTimeout = time.Second
	// The number of concurrent transfers for leader balancing and for Drain.
	balanceConcurrency, drainConcurrency = 16, 64
	// drainTimeout limits Drain. drainRoundMin spaces its rounds while transfers are declined.
	drainTimeout, drainRoundMin = 10 * time.Second, 100 * time.Millisecond
)

// Transfers hands the leadership of local replicas to other nodes. All fields are required. It is
// safe for concurrent use.
type Transfers struct {
	Self          int32
	Leaders       *leadertable.Table
	LocalReplicas *localreplicas.Manager
	Members       *localreplicas.Members
	// Connected is transport.Transport.Connected.
	Connected func(transport.NodeID) bool
	// Drained reports whether an operator keeps leadership away from a node.
	Drained func(node int32) bool
	// MetadataVoters returns the nodes that vote in the metadata group.
	MetadataVoters func() []int32
	// Running ends when the node is closed.
	Running context.Context
}

// transfer is a Raft group that this node leads, and its transferee.
type transfer struct {
	member raftgroup.Member
	to     int32
}

// Elect starts a transfer to a node. It returns false if r does not lead, or that node cannot take
// over.
func (t *Transfers) Elect(r raftgroup.Member, to int32) bool {
	l := r.Leadership()
	if !slices.Contains(t.transferees(l), to) {
		return false
	}
	r.ElectLeader(newestOn(l.InSync, to))
	return true
}

// HandOver transfers the leadership of a replica, if it has it and another node can take it.
func (t *Transfers) HandOver(ctx context.Context, r raftgroup.Member) {
	if to := t.transferees(r.Leadership()); len(to) > 0 {
		t.transferAll(ctx, []transfer{{member: r, to: to[0]}}, 1)
	}
}

// Drain transfers every leadership that another node can take. It returns when none is left, when
// ctx ends, or after 10 s.
func (t *Transfers) Drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	for round := 0; ctx.Err() == nil && t.Running.Err() == nil; round++ {
		rest := t.planDrain(round)
		if len(rest) == 0 {
			return
		}

		pause := time.After(drainRoundMin)
		t.transferAll(ctx, rest, drainConcurrency)
		if len(t.planDrain(round)) > 0 {
			<-pause
		}
	}
}

// DrainRound is one round of Drain. The caller counts the rounds from 0.
func (t *Transfers) DrainRound(ctx context.Context, round int) {
	t.transferAll(ctx, t.planDrain(round), drainConcurrency)
}

// planDrain returns the Raft groups led here that another node could take over. Round 0 picks the
// first eligible node in assignment order, and each later round the next one, since a node may be
// connected but stalled.
func (t *Transfers) planDrain(round int) []transfer {
	var list []transfer
	add := func(g raftid.Group, order []int32) {
		r, open := t.Members.Get(g)
		if !open {
			return
		}

		faulty := func(node int32) bool { return t.Leaders.Fault(uint32(node), g) != 0 }
		candidates := slices.DeleteFunc(t.transferees(r.Leadership()), faulty)
		if len(candidates) == 0 {
			return
		}

		slices.SortFunc(candidates, func(a, b int32) int {
			return cmp.Compare(slices.Index(order, a), slices.Index(order, b))
		})
		list = append(list, transfer{member: r, to: candidates[round%len(candidates)]})
	}

	for slot := range t.LocalReplicas.Slots() {
		add(slot.Group(), slot.Partition().Replicas)
	}
	add(datadir.MetadataGroup, t.MetadataVoters())
	return list
}

// planBalance returns the partitions led here whose preferred replica could take over.
func (t *Transfers) planBalance() []transfer {
	var list []transfer
	for slot := range t.LocalReplicas.Slots() {
		if due, ok := t.plan(slot.Group(), slot.Partition().Replicas[0]); ok {
			list = append(list, due)
		}
	}
	return list
}

// plan returns the transfer of a Raft group to a node, if the group is led here and that node has
// an intact replica that could take over.
func (t *Transfers) plan(g raftid.Group, to int32) (_ transfer, ok bool) {
	if to == t.Self {
		return transfer{}, false
	}

	r, open := t.Members.Get(g)
	ok = open && slices.Contains(t.transferees(r.Leadership()), to) && t.Leaders.Fault(uint32(to), g) == 0
	return transfer{member: r, to: to}, ok
}

// transferees returns the nodes that can take over from a local leader: in the ISR, connected and
// not draining. It returns nil if the local replica does not lead.
func (t *Transfers) transferees(l raftgroup.Leadership) []int32 {
	if l.Leader.Node() != t.Self {
		return nil
	}

	var nodes []int32
	for _, id := range l.InSync {
		node := id.Node()
		if node != t.Self && t.Connected(transport.NodeID(node)) && !t.Leaders.Draining(uint32(node)) &&
			!t.Drained(node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// transferAll runs leadership transfers with limited concurrency, and waits at most TransferTimeout
// for each.
func (t *Transfers) transferAll(ctx context.Context, groups []transfer, concurrency int) {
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
			case <-time.After(TransferTimeout):
			case <-ctx.Done():
			}
		})
	}
	all.Wait()
}

// newestOn returns the highest of the replica IDs that belong to a node, or 0.
func newestOn(replicas []raftid.Replica, node int32) (newest raftid.Replica) {
	for _, r := range replicas {
		if r.Node() == node {
			newest = max(newest, r)
		}
	}
	return newest
}

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// resetMarkFormat names the empty file that keeps a node from starting between forcing its metadata
// and resetting the counters. The name has the term and index at which the log ended before.
const resetMarkFormat = "recovering-%d-%d"

// MetadataRecovery describes what RecoverMetadata does.
type MetadataRecovery struct {
	Cluster string // formatted like Node.ClusterID
	Node    int32
	// Term and Index are the position of the last metadata entry. Later changes are lost.
	Term  batch.Term
	Index seglog.Index
	// Voters are the nodes that voted on the metadata, and Others the nodes besides this one that are
	// not lost. Both are ascending.
	Voters, Others []int32
	Topics         int
}

// RecoverMetadata makes a stopped node the only voter of a metadata group that has no majority
// without the lost nodes, and retires their disks. It passes the plan to confirm, and executes it
// if that returns nil. It uses only env.FS, env.Boot and env.Dial, and changes no partition:
// Node.Recover follows. If other nodes survive, the change takes effect at the next start, and only
// if they agree (recover_order.go).
//
// It changes nothing if it fails with metadata.ErrCannotRecover or an error of View.CheckLost.
// After another error or a crash, the node may refuse to start until the call is repeated.
func RecoverMetadata(ctx context.Context, env Env, dir string, lost []int32, confirm func(MetadataRecovery) error) (MetadataRecovery, error) {
	n := &Node{env: env, cfg: Config{Dir: dir}}
	var plan MetadataRecovery
	view, err := n.lockAndReadMetadata()
	if err == nil {
		plan, err = n.planMetadataRecovery(view, lost)
	}
	if err == nil {
		err = n.checkNotRunning(ctx, view, lost)
	}
	if err == nil {
		err = confirm(plan)
	}
	if err == nil { // a lost node may have returned during the confirmation
		err = n.checkNotRunning(ctx, view, lost)
	}
	if err == nil {
		err = n.executeMetadataRecovery(plan, lost)
	}
	if n.state != nil {
		err = errors.Join(err, n.state.Close())
	}
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
	}
	if err != nil {
		return plan, fmt.Errorf("recover the metadata in %s: %w", dir, classify(err))
	}
	return plan, nil
}

// checkNotRunning fails if a lost node responds at a peer address. The recovered node would make
// it exit, and so could take down a majority that still serves. Without the cluster secret,
// any node that requires TLS counts as the lost one, unless a fork has that address from its original.
func (n *Node) checkNotRunning(ctx context.Context, view *metadata.View, lost []int32) error {
	saved, _ := n.readOwnPeers() // a new address reaches the peers file without a majority
	for _, id := range lost {
		node, _ := view.Node(id)
		broker, _ := view.Broker(id)
		for _, address := range slices.Compact([]string{node.Address, cmp.Or(saved.peer(transport.NodeID(id)).Address, node.Address)}) {
			member, err := n.cluster.identity.MemberAt(ctx, n.sendBootstrapQuery, address)
			if errors.Is(err, transport.ErrTLSRequired) && (address != node.Address || !n.isOfOriginal(broker)) {
				return fmt.Errorf("%w: a node that requires TLS is running at %s, the address of node %d; stop it, or leave it out of --lost",
					metadata.ErrCannotRecover, address, id)
			}
			if member == uint32(id) {
				return fmt.Errorf("%w: node %d is running at %s, so it is not lost; stop it, or leave it out of --lost",
					metadata.ErrCannotRecover, id, address)
			}
		}
	}
	return context.Cause(ctx)
}

func (n *Node) planMetadataRecovery(view *metadata.View, lost []int32) (plan MetadataRecovery, _ error) {
	if err := view.CheckLost(lost); err != nil {
		return plan, err
	}
	quorum, _ := view.Placement(metadata.MetadataGroup)
	own, _ := quorum.On(n.NodeID())
	if slices.Contains(lost, n.NodeID()) || own != n.metadataReplica() {
		return plan, fmt.Errorf("%w: this is a directory of node %d, which is given as lost or has not joined the metadata group; use a surviving node",
			metadata.ErrCannotRecover, n.NodeID())
	}
	last, err := raftlog.ReadEnd(n.metadataConfig())
	if err != nil {
		return plan, err
	}
	end, resuming, err := n.findResetMark()
	if !resuming {
		end = logEnd{last.Term, last.Index}
	}
	plan = MetadataRecovery{Cluster: n.ClusterID(), Node: n.NodeID(), Term: end.Term, Index: end.Index, Topics: len(view.All())}
	var alive []surveyedReplica
	for _, node := range view.Nodes() {
		if node.State == metadata.NodeRemoved || node.Loss != "" || slices.Contains(lost, node.ID) {
			continue
		}
		if alive = append(alive, surveyedReplica{ID: metadata.ReplicaID(node.ID, node.Admitted)}); node.ID != n.NodeID() {
			plan.Others = append(plan.Others, node.ID)
		}
	}
	plan.Voters = slices.Sorted(slices.Values(metadata.NodesOf(asReplicaIDs(slices.Concat(last.Members.Voters, last.Members.Outgoing)))))
	if err != nil || resuming {
		return plan, err
	}
	incomplete := []int32{n.referrer(end), n.referredBy(end)}
	alive = slices.DeleteFunc(alive, func(s surveyedReplica) bool { return slices.Contains(incomplete, metadata.NodeOf(s.ID)) })
	// The last membership entry takes effect only if the members before it can commit it.
	committed, err := raftlog.ReadCommittedMembers(n.metadataConfig())
	elects := func(m raftlog.Members) bool {
		return surveyedMembers{asReplicaIDs(m.Voters), asReplicaIDs(m.Outgoing)}.hasMajority(alive, leaders.Fault.Votes)
	}
	if err == nil && elects(committed) && elects(last.Members) {
		err = fmt.Errorf("%w: the metadata group keeps its majority (voters: %s); start the surviving nodes and run the command without --data, "+
			"or add a node that does not start to --lost; if a survivor logs that it has lost a committed entry, run this command there first",
			metadata.ErrCannotRecover, nameNodes(plan.Voters))
	}
	return plan, err
}

func asReplicaIDs(ids []uint64) (replicas []seglog.ReplicaID) {
	for _, id := range ids {
		replicas = append(replicas, seglog.ReplicaID(id))
	}
	return replicas
}

// executeMetadataRecovery resets the metadata, or leaves an order if other survivors must agree first.
func (n *Node) executeMetadataRecovery(plan MetadataRecovery, lost []int32) error {
	end := logEnd{plan.Term, plan.Index}
	_, resuming, err := n.findResetMark()
	if err != nil {
		return err
	}
	if !resuming && len(plan.Others) > 0 {
		return n.writeOrder(recoveryOrder{End: end, Lost: lost, Others: plan.Others})
	}
	if err := n.openStateOffline(); err != nil {
		return err
	}
	return n.resetMetadata(end, lost)
}

// resetMetadata makes this node the only voter of the metadata group, whose log has the given end.
func (n *Node) resetMetadata(end logEnd, lost []int32) error {
	fsys, mark := n.env.FS, filepath.Join(n.cfg.Dir, fmt.Sprintf(resetMarkFormat, end.Term, end.Index))
	if err := n.createResetMark(mark); err != nil {
		return err
	}
	cfg := n.metadataConfig()
	if err := raftlog.ForceSoleVoter(cfg, end.Term); err != nil {
		return err
	}
	reset := &metadata.ResetMetadata{Forced: metadata.Forced{Replica: cfg.Identity.Replica, Term: end.Term, Index: end.Index}, Lost: lost}
	if err := raftlog.AppendCommand(cfg, metadata.Encode(reset)); err != nil {
		return err
	}
	if err := n.removeOrder(); err != nil {
		return err
	}
	if err := fsys.Remove(mark); err != nil {
		return err
	}
	return fsys.SyncDir(n.cfg.Dir)
}

func (n *Node) createResetMark(path string) error {
	_, exists, err := n.findResetMark()
	if err != nil {
		return err
	}
	if !exists {
		file, err := n.env.FS.Create(path)
		if err != nil {
			return err
		}
		if err := errors.Join(file.SyncData(), file.Close()); err != nil {
			return err
		}
	}
	return n.env.FS.SyncDir(n.cfg.Dir)
}

// findResetMark returns the position that an unfinished RecoverMetadata has recorded.
func (n *Node) findResetMark() (end logEnd, found bool, _ error) {
	names, err := n.env.FS.List(n.cfg.Dir)
	for _, name := range names {
		if _, err := fmt.Sscanf(name, resetMarkFormat, &end.Term, &end.Index); err == nil {
			return end, true, nil
		}
	}
	return logEnd{}, false, err
}

// checkResetFinished fails if RecoverMetadata was interrupted.
func (n *Node) checkResetFinished() error {
	_, found, err := n.findResetMark()
	if found {
		return fmt.Errorf("%w: `oncemq cluster recover --data %s` was interrupted; run it again", ErrCorrupt, n.cfg.Dir)
	}
	return err
}

package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// MetadataRecovery describes what RecoverMetadata does.
type MetadataRecovery struct {
	Cluster string // formatted like Node.ClusterID
	Node    int32
	// Term and Index are the position of the last metadata entry. Later changes are lost.
	Term  batch.Term
	Index raftid.Index
	// Voters are the nodes that voted on the metadata, and Others the nodes besides this one that
	// are not lost. Both are ascending.
	Voters, Others []int32
	Topics         int
}

// RecoverMetadata makes a stopped node the only voter of a metadata group that has no majority
// without the lost nodes, and retires their disks. It passes the plan to confirm, and executes it
// if that returns nil. It changes no partition:
// admin.Admin.Recover follows. If other nodes survive, the change takes effect at the next start,
// and only if they agree (datadir.RecoveryOrder).
//
// It changes nothing if it fails with metadata.ErrCannotRecover or an error of View.CheckLost.
// After another error or a crash, the node may refuse to start until the call is repeated.
func RecoverMetadata(ctx context.Context, env Env, dir string, lost []int32, confirm func(MetadataRecovery) error) (MetadataRecovery, error) {
	d := newDirectory(env, dir)
	var plan MetadataRecovery
	view, err := d.lockAndReadMetadata()
	if err == nil {
		view, err = d.ReadFinalizedTopics()
	}
	if err == nil {
		plan, err = d.planMetadataRecovery(view, lost)
	}
	if err == nil {
		err = d.checkNotRunning(ctx, view, lost)
	}
	if err == nil {
		err = confirm(plan)
	}
	if err == nil { // a lost node may have returned during the confirmation
		err = d.checkNotRunning(ctx, view, lost)
	}
	if err == nil {
		err = d.executeMetadataRecovery(plan, lost)
	}
	if err = d.finish(err); err != nil {
		return plan, fmt.Errorf("recover the metadata in %s: %w", dir, err)
	}
	return plan, nil
}

// checkNotRunning fails if a lost node responds at a peer address. The recovered node would make
// it exit, and so could take down a majority that still serves. Without the cluster secret,
// any node that requires TLS counts as the lost one, unless a fork has that address from its
// original.
func (d *directory) checkNotRunning(ctx context.Context, view *metadata.View, lost []int32) error {
	var plaintext *transport.TLS
	query := func(ctx context.Context, address string, request []byte) ([]byte, error) {
		return transport.BootstrapQuery(ctx, plaintext.Dialer(d.dial), address, request)
	}
	saved, _ := d.ReadPeers() // a new address reaches the peers file without a majority
	for _, id := range lost {
		node, _ := view.Node(id)
		broker, _ := view.Broker(id)
		for _, address := range slices.Compact([]string{node.Address, cmp.Or(saved.Peer(transport.NodeID(id)).Address, node.Address)}) {
			member, err := d.Identity.MemberAt(ctx, query, address)
			if errors.Is(err, transport.ErrTLSRequired) && (address != node.Address || !d.IsOfOriginal(broker)) {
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

func (d *directory) planMetadataRecovery(view *metadata.View, lost []int32) (plan MetadataRecovery, _ error) {
	if err := view.CheckLost(lost); err != nil {
		return plan, err
	}
	quorum, _ := view.Placement(metadata.MetadataGroup)
	own, _ := quorum.On(d.NodeID())
	if slices.Contains(lost, d.NodeID()) || own != d.MetadataReplica() {
		return plan, fmt.Errorf("%w: this is a directory of node %d, which is given as lost or has not joined the metadata group; use a surviving node",
			metadata.ErrCannotRecover, d.NodeID())
	}
	last, err := raftlog.ReadEnd(d.MetadataConfig())
	if err != nil {
		return plan, err
	}
	end, resuming, err := d.FindResetIntent()
	if !resuming {
		end = datadir.LogEnd{Term: last.Term, Index: last.Index}
	}
	plan = MetadataRecovery{Cluster: d.ClusterID(), Node: d.NodeID(), Term: end.Term, Index: end.Index, Topics: len(view.All())}
	var alive []survey.Replica
	for _, node := range view.Nodes() {
		if node.State == metadata.NodeRemoved || node.Loss != "" || slices.Contains(lost, node.ID) {
			continue
		}
		if alive = append(alive, survey.Replica{ID: metadata.ReplicaID(node.ID, node.Admitted)}); node.ID != d.NodeID() {
			plan.Others = append(plan.Others, node.ID)
		}
	}
	plan.Voters = slices.Sorted(slices.Values(metadata.NodesOf(datadir.AsReplicaIDs(slices.Concat(last.Members.Voters, last.Members.Outgoing)))))
	if err != nil || resuming {
		return plan, err
	}
	incomplete := []int32{d.Referrer(end), d.ReferredBy(end)}
	alive = slices.DeleteFunc(alive, func(s survey.Replica) bool { return slices.Contains(incomplete, s.ID.Node()) })
	// The last membership entry takes effect only if the members before it can commit it.
	committed, err := raftlog.ReadCommittedMembers(d.MetadataConfig())
	elects := func(m snapshot.Members) bool {
		return survey.Members{Voters: datadir.AsReplicaIDs(m.Voters), Outgoing: datadir.AsReplicaIDs(m.Outgoing)}.HasMajority(alive, leadertable.Fault.Votes)
	}
	if err == nil && elects(committed) && elects(last.Members) {
		err = fmt.Errorf("%w: the metadata group keeps its majority (voters: %s); start the surviving nodes and run the command without --data, "+
			"or add a node that does not start to --lost; if a survivor logs that it has lost a committed entry, run this command there first",
			metadata.ErrCannotRecover, humanize.Nodes(plan.Voters))
	}
	return plan, err
}

// executeMetadataRecovery resets the metadata, or leaves an order if other survivors must agree
// first.
func (d *directory) executeMetadataRecovery(plan MetadataRecovery, lost []int32) error {
	end := datadir.LogEnd{Term: plan.Term, Index: plan.Index}
	_, resuming, err := d.FindResetIntent()
	if err != nil {
		return err
	}
	if !resuming && len(plan.Others) > 0 {
		if err := d.raiseIdentity(); err != nil {
			return err
		}
		return d.WriteOrder(datadir.RecoveryOrder{End: end, Lost: lost, Others: plan.Others})
	}
	if err := d.openForWriting(); err != nil {
		return err
	}
	return d.ResetMetadata(end, lost)
}

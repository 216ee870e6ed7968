package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// survivorsPerCommand keeps a metadata.Force at about 1 MiB.
	survivorsPerCommand = 10_000
	// surveyAttempts limits the surveys of a recovery while replicas are being opened.
	surveyAttempts, surveyPause = 25, 200 * time.Millisecond
)

var (
	errStillOpening = fmt.Errorf("%w yet", metadata.ErrCannotRecover)
	errPlanChanged  = fmt.Errorf("%w: the plan has changed since it was shown, so no partition was recovered; run the command again", metadata.ErrCannotRecover)
)

// recovery is the plan for the partitions without a majority.
type recovery struct {
	view *metadata.View
	lost []int32
	// replicas are the surviving ones of each partition.
	replicas   map[metadata.PartitionID][]survey.Replica
	partitions []recoveredPartition
}

type recoveredPartition struct {
	metadata.Survivor
	outcome adminapi.RecoveryOutcome
	// Between lostFrom and next, the replica may have other records than the lost ones acknowledged.
	lostFrom, next  batch.Offset
	remedy, warning string
}

// id returns adminapi.Recovery.PlanID. It leaves out the offsets, which keep rising in a partition that
// is corrupt but still accepts writes.
func (r *recovery) id() string {
	sum := sha256.New()
	for _, p := range r.partitions {
		sum.Write(fmt.Appendln(nil, p.Topic, p.Partition, p.outcome, p.Node))
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil))
}

// PlanRecovery returns what Recover would do. It fails with metadata.ErrCannotRecover if a lost
// node is connected or another one is not, and with the errors of View.CheckLost.
func (n *Node) PlanRecovery(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	r, err := n.planRecovery(ctx, arguments.Lost, arguments.Keep)
	if err != nil {
		return adminapi.Recovery{}, err
	}
	return n.describeRecovery(ctx, r), nil
}

// Recover retires the disks of lost nodes, and makes the newest surviving replica of each partition
// without a majority its only voter. Records that only the lost disks had are gone, even if they
// were acknowledged. It returns once the metadata has the decisions, which the nodes then carry
// out.
//
// It rejects what PlanRecovery rejects. After any error, the call can be repeated on any node.
func (n *Node) Recover(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	plan := func(lost []int32) (*recovery, error) {
		r, err := n.planRecovery(ctx, lost, arguments.Keep)
		if err == nil && arguments.PlanID != "" && arguments.PlanID != r.id() {
			err = errPlanChanged
		}
		return r, err
	}
	r, err := plan(arguments.Lost)
	if err == nil && len(r.lost) > 0 {
		err = n.client.Execute(ctx, &metadata.RetireDisks{Nodes: r.lost})
	}
	if err == nil {
		err = n.retireVacantVoters(ctx)
	}
	if err == nil {
		r, err = plan(r.lost) // final, now that the lost disks cannot take part any more
	}
	if err == nil && len(withVacantVoters(r.view)) > 0 {
		err = fmt.Errorf("%w: a partition was created on a lost node meanwhile; run the command again", metadata.ErrConflict)
	}
	if err != nil {
		return adminapi.Recovery{}, err
	}
	result := n.describeRecovery(ctx, r)
	var survivors []metadata.Survivor
	for _, p := range r.partitions {
		if p.outcome != adminapi.RecoveryBlocked {
			survivors = append(survivors, p.Survivor)
		}
	}
	for some := range slices.Chunk(survivors, survivorsPerCommand) {
		if err := n.client.Execute(ctx, &metadata.Force{Survivors: some}); err != nil {
			return adminapi.Recovery{}, err
		}
	}
	if err := n.client.Execute(ctx, &metadata.Force{Finished: r.lost}); err != nil {
		return adminapi.Recovery{}, err
	}
	if err := n.announceCorruptSurvivors(ctx, r); err != nil {
		return adminapi.Recovery{}, err
	}
	n.env.Logger.Warn("recovered from lost nodes; acknowledged records may be lost", "nodes", r.lost,
		"partitions", len(survivors), "empty", result.Empty, "blocked", result.Blocked)
	return result, nil
}

func (n *Node) planRecovery(ctx context.Context, lost []int32, keep []adminapi.KeptReplica) (*recovery, error) {
	for attempt := 1; ; attempt++ {
		r, err := n.surveyCluster(ctx, lost)
		var kept map[metadata.PartitionID]int32
		if err == nil {
			kept, err = r.resolveKept(keep)
		}
		if err == nil {
			r.decide(kept, func(p *metadata.Partition) batch.Term { return batch.Term(n.leaders.Leadership(p).Epoch) })
		}
		if !errors.Is(err, errStillOpening) || attempt == surveyAttempts {
			return r, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(surveyPause):
		}
	}
}

// surveyCluster checks the lost nodes, and collects the replicas of all others.
func (n *Node) surveyCluster(ctx context.Context, lost []int32) (*recovery, error) {
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return nil, err
	}
	r := &recovery{view: n.Topics(), lost: append([]int32{}, lost...), replicas: map[metadata.PartitionID][]survey.Replica{}}
	applied := n.metadata.Applied()
	if err := r.view.CheckLost(lost); err != nil {
		return nil, err
	}
	running, err := n.runningNodes(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: a connected node does not respond; try again", metadata.ErrCannotRecover)
	}
	var others []int32
	for _, node := range r.view.Nodes() {
		switch listed := slices.Contains(lost, node.ID); {
		case listed && running[node.ID]:
			return nil, fmt.Errorf("%w: node %d is connected to the cluster, so it is not lost; stop it, or leave it out of --lost",
				metadata.ErrCannotRecover, node.ID)
		case node.Loss == metadata.DiskRecovering && !listed:
			r.lost = append(r.lost, node.ID)
		case !listed && node.Loss == "" && node.State != metadata.NodeRemoved:
			others = append(others, node.ID)
		}
	}
	slices.Sort(r.lost)
	r.lost = slices.Compact(r.lost)
	for _, node := range others {
		if err := n.surveyNode(ctx, r, node, applied); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// surveyNode adds the replicas of a node to r. It calls the node even if there are none, since
// every node must have fenced the lost disks.
func (n *Node) surveyNode(ctx context.Context, r *recovery, node int32, applied seglog.Index) error {
	var ids []metadata.PartitionID
	for _, t := range r.view.All() {
		for i, p := range t.Partitions {
			if _, ok := p.Placement().On(node); ok {
				ids = append(ids, metadata.PartitionID{Topic: t.ID, Partition: int32(i)})
			}
		}
	}
	for more := true; more; more = len(ids) > 0 {
		some := ids[:min(len(ids), survey.PartitionsMax)]
		rows, err := n.survey(ctx, node, survey.Request{Applied: applied, Partitions: some})
		if err != nil {
			n.events.Warn("failed to survey the replicas of a node", "peer", node, "error", err)
			return fmt.Errorf("%w: node %d does not respond or does not follow the metadata, and may have newer records; "+
				"start it, or add it to --lost", metadata.ErrCannotRecover, node)
		}
		for i, row := range rows {
			p, _ := r.view.Placement(some[i])
			if wanted, _ := p.On(node); row.ID != wanted || !row.Offline && (row.End.Index == 0 || p.Forced.Replica == row.ID && !datadir.IsForced(p.Forced, row.Term)) {
				return fmt.Errorf("%w: node %d is still opening replicas; try again", errStillOpening, node)
			}
			r.replicas[some[i]] = append(r.replicas[some[i]], row)
		}
		ids = ids[len(some):]
	}
	return nil
}

func (n *Node) describeRecovery(ctx context.Context, r *recovery) adminapi.Recovery {
	result := adminapi.Recovery{PlanID: r.id(), Lost: r.lost, Count: len(r.partitions)}
	rows := map[adminapi.RecoveryOutcome][]adminapi.RecoveredPartition{}
	var ends []survey.PartitionEnd
	for _, p := range r.partitions {
		t, _ := r.view.ByID(p.Topic)
		row := adminapi.RecoveredPartition{Topic: t.Name, Partition: p.Partition, Outcome: p.outcome, Node: p.Node, Remedy: p.remedy, Warning: p.warning}
		switch p.outcome {
		case adminapi.RecoveryBlocked:
		case adminapi.RecoveryCorrupt: // accept-loss lists what is kept, and the consumer groups
			row.LostFrom = new(int64(0))
		default:
			row.LostFrom, row.NextOffset = new(int64(p.lostFrom)), new(int64(p.next))
			ends = append(ends, survey.PartitionEnd{PartitionID: p.PartitionID, Next: p.next})
		}
		rows[p.outcome] = append(rows[p.outcome], row)
	}
	empty, blocked := rows[adminapi.RecoveryEmpty], rows[adminapi.RecoveryBlocked]
	result.Empty, result.Blocked = len(empty), len(blocked)
	result.Partitions = firstListed(slices.Concat(blocked, empty, rows[adminapi.RecoveryCorrupt], rows[adminapi.RecoveryForced]))
	earlier, resumed := r.earlierEnds()
	groups, complete := n.findCommitsBeyond(ctx, r, append(ends, earlier...))
	slices.SortFunc(groups, func(a, b adminapi.CommitBeyond) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	result.Groups, result.GroupsComplete = firstListed(groups), complete && !resumed && len(groups) < adminapi.ListedMax
	return result
}

// earlierEnds returns the ends of the partitions that an earlier run has forced and that have not
// grown back, so that a repeated command still names the consumer groups to reset. It leaves out those
// that have resumed, and reports whether there are any. A reset to their end would skip the new
// records, and one to their old end would rewind the groups that have read them.
func (r *recovery) earlierEnds() (ends []survey.PartitionEnd, resumed bool) {
	planned := map[metadata.PartitionID]bool{}
	for _, p := range r.partitions {
		planned[p.PartitionID] = true
	}
	for _, t := range r.view.All() {
		for i, p := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			if p.Placement().Forced.Replica == 0 || planned[id] {
				continue
			}
			if newest := newestReplica(r.replicas[id]); newest.Resumed {
				resumed = true
			} else {
				ends = append(ends, survey.PartitionEnd{PartitionID: id, Next: newest.Next})
			}
		}
	}
	return ends, resumed
}

// firstListed returns the first adminapi.ListedMax rows, and never nil.
func firstListed[Row any](rows []Row) []Row {
	return append([]Row{}, rows[:min(len(rows), adminapi.ListedMax)]...)
}

// findCommitsBeyond reads the newest surviving replica of each partition of __consumer_offsets.
func (n *Node) findCommitsBeyond(ctx context.Context, r *recovery, ends []survey.PartitionEnd) (beyond []adminapi.CommitBeyond, complete bool) {
	offsets, exists := r.view.ByName(metadata.OffsetsTopic)
	if !exists || len(ends) == 0 {
		return nil, true
	}
	byNode := map[int32][]int32{}
	for i := range int32(len(offsets.Partitions)) {
		if replicas := r.replicas[metadata.PartitionID{Topic: offsets.ID, Partition: i}]; len(replicas) > 0 {
			node := metadata.NodeOf(newestReplica(replicas).ID)
			byNode[node] = append(byNode[node], i)
		}
	}
	complete = true
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for some := range slices.Chunk(ends, adminapi.ListedMax) {
			found, err := peercall.Ask[[]adminapi.CommitBeyond](ctx, n, node, peercall.CommitsBeyond, survey.CommitsRequest{Offsets: byNode[node], Ends: some})
			if beyond = append(beyond, found...); err != nil {
				n.events.Warn("failed to read the committed offsets on a node", "peer", node, "error", err)
				complete = false
				break
			}
		}
	}
	return beyond, complete
}

package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// survivorsPerCommand keeps a metadata.Force at about 1 MiB.
	survivorsPerCommand = 10_000
	// surveyAttempts limits the surveys of a recovery while replicas are being opened.
	surveyAttempts, surveyPause = 25, 200 * time.Millisecond
)

var errPlanChanged = fmt.Errorf("%w: the plan has changed since it was shown, so no partition was recovered; run the command again", metadata.ErrCannotRecover)

// recovery is the plan for the partitions without a majority.
type recovery struct {
	survey.Result // of the surviving nodes
	lost          []int32
	partitions    []recoveredPartition
	planned       map[metadata.PartitionID]recoveredPartition // the same partitions
	duplicates    []adminapi.DuplicateKey
	keysUnchecked []adminapi.RecordsFrom
}

type recoveredPartition struct {
	metadata.Survivor
	outcome adminapi.RecoveryOutcome
	// Between lostFrom and next, the replica may have other records than the lost ones
	// acknowledged.
	lostFrom, next  batch.Offset
	remedy, warning string
}

// id returns adminapi.Recovery.PlanID: a hash of the partitions, one for each disk to retire, and
// one each for the duplicates and the unchecked keys, if there are any. It leaves out the other
// offsets, which keep rising in a partition that is corrupt but accepts writes.
func (r *recovery) id() string {
	sum := sha256.New()
	for _, p := range r.partitions {
		sum.Write(fmt.Appendln(nil, p.Topic, p.Partition, p.outcome, p.Node))
	}
	id := fmt.Sprintf("%.8x", sum.Sum(nil))
	for _, lost := range r.lost {
		if node, _ := r.View.Node(lost); node.Loss == "" {
			id += fmt.Sprintf("-%.4x", sha256.Sum256(node.Disk[:]))
		}
	}

	// What an unfinished search has found depends on timing, and is among the unchecked records anyway.
	certain := slices.DeleteFunc(slices.Clone(r.duplicates), func(d adminapi.DuplicateKey) bool {
		return slices.ContainsFunc(r.keysUnchecked, func(u adminapi.RecordsFrom) bool { return u.Topic == d.Topic })
	})
	if len(certain) > 0 {
		id += fmt.Sprintf("-%.4x", sha256.Sum256(fmt.Append(nil, certain)))
	}
	if len(r.keysUnchecked) > 0 {
		sum.Reset()
		for _, records := range r.keysUnchecked {
			sum.Write(fmt.Appendln(nil, records.Topic, records.Partition))
		}
		id += fmt.Sprintf("-%.4x", sum.Sum(nil))
	}
	return id
}

// isCoveredBy reports whether the plan with the given ID had the same partitions, and every disk
// and duplicate of this one. Some of its disks may have been retired since.
func (r *recovery) isCoveredBy(id string) bool {
	shown := strings.Split(id, "-")
	return !slices.ContainsFunc(strings.Split(r.id(), "-"), func(part string) bool { return !slices.Contains(shown, part) })
}

// PlanRecovery returns what Recover would do. It fails with metadata.ErrCannotRecover if a lost
// node is connected or another one is not, and with the errors of View.CheckLost.
func (a *Admin) PlanRecovery(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	r, err := a.planRecovery(ctx, arguments.Lost, arguments.Keep)
	if err != nil {
		return adminapi.Recovery{}, err
	}
	return a.describeRecovery(ctx, r), nil
}

// Recover retires the disks of lost nodes, and makes the newest surviving replica of each partition
// without a majority its only voter. Records that only the lost disks had are gone, even if they
// were acknowledged. It returns once the metadata has the decisions, which the nodes then carry
// out.
//
// It rejects what PlanRecovery rejects. After any error, the call can be repeated on any node.
func (a *Admin) Recover(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	plan := func(lost []int32) (*recovery, error) {
		r, err := a.planRecovery(ctx, lost, arguments.Keep)
		if err == nil && arguments.PlanID != "" && !r.isCoveredBy(arguments.PlanID) {
			err = errPlanChanged
		}
		return r, err
	}
	r, err := plan(arguments.Lost)
	if err == nil && len(r.lost) > 0 {
		err = a.client.Execute(ctx, r.View.RetireDisks(r.lost...))
	}
	if err == nil {
		err = a.retireVacantVoters(ctx)
	}
	if err == nil {
		r, err = plan(r.lost) // final, now that the lost disks cannot take part any more
	}
	if err == nil && len(withVacantVoters(r.View)) > 0 {
		err = fmt.Errorf("%w: a partition was created on a lost node meanwhile; run the command again", metadata.ErrConflict)
	}
	if err != nil {
		return adminapi.Recovery{}, err
	}
	result := a.describeRecovery(ctx, r)
	var survivors []metadata.Survivor
	for _, p := range r.partitions {
		if p.outcome != adminapi.RecoveryBlocked {
			survivors = append(survivors, p.Survivor)
		}
	}
	for some := range slices.Chunk(survivors, survivorsPerCommand) {
		if err := a.client.Execute(ctx, &metadata.Force{Survivors: some}); err != nil {
			return adminapi.Recovery{}, err
		}
	}
	if err := a.client.Execute(ctx, &metadata.Force{Finished: r.lost}); err != nil {
		return adminapi.Recovery{}, err
	}
	if err := a.announceCorruptSurvivors(ctx, r); err != nil {
		return adminapi.Recovery{}, err
	}
	a.cfg.Logger.Warn("recovered from lost nodes; acknowledged records may be lost", "nodes", r.lost,
		"partitions", len(survivors), "empty", result.Empty, "blocked", result.Blocked)
	return result, nil
}

func (a *Admin) planRecovery(ctx context.Context, lost []int32, keep []adminapi.KeptReplica) (*recovery, error) {
	for attempt := 1; ; attempt++ {
		r, err := a.surveyCluster(ctx, lost)
		var kept map[metadata.PartitionID]int32
		if err == nil {
			kept, err = r.resolveKept(keep)
		}
		if err == nil {
			r.decide(kept, func(p *metadata.Partition) batch.Term { return batch.Term(a.node.Leaders().Leadership(p).Epoch) })
			a.findDuplicateKeys(ctx, r)
		}
		if !errors.Is(err, survey.ErrStillOpening) || attempt == surveyAttempts {
			return r, err
		}
		if !delay.Sleep(ctx, surveyPause) {
			return nil, err
		}
	}
}

// surveyCluster checks the lost nodes, and collects the replicas of all others.
func (a *Admin) surveyCluster(ctx context.Context, lost []int32) (*recovery, error) {
	if err := a.client.ConfirmRetrying(ctx); err != nil {
		return nil, err
	}
	r := &recovery{Result: survey.NewResult(a.node.Topics()), lost: append([]int32{}, lost...)}
	applied := a.client.Applied()
	if err := r.View.CheckLost(lost); err != nil {
		return nil, err
	}
	running, err := a.node.RunningNodes(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: a connected node does not respond; try again", metadata.ErrCannotRecover)
	}
	var others []int32
	for _, node := range r.View.Nodes() {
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
		if err := r.Add(ctx, a.node, node, applied); err != nil {
			return nil, err
		}
	}
	return r, nil
}

func (a *Admin) describeRecovery(ctx context.Context, r *recovery) adminapi.Recovery {
	result := adminapi.Recovery{PlanID: r.id(), Lost: r.lost, Count: len(r.partitions)}
	rows := map[adminapi.RecoveryOutcome][]adminapi.RecoveredPartition{}
	var ends []survey.PartitionEnd
	for _, p := range r.partitions {
		t, _ := r.View.ByID(p.Topic)
		row := adminapi.RecoveredPartition{Topic: t.Name, Partition: p.Partition, Outcome: p.outcome, Node: p.Node, Remedy: p.remedy, Warning: p.warning}
		switch p.outcome {
		case adminapi.RecoveryBlocked:
		case adminapi.RecoveryCorrupt: // accept-loss lists what is kept, and the consumer groups
			row.LostFrom = new(int64(0))
		default:
			row.LostFrom, row.NextOffset = new(int64(p.lostFrom)), new(int64(p.next))
			ends = append(ends, survey.PartitionEnd{PartitionID: p.PartitionID, Next: p.next})
		}
		if p.outcome == adminapi.RecoveryForced && settings.TopicKeys(t.Settings).Scope() != "" {
			result.MayForgetKeys = true
		}
		rows[p.outcome] = append(rows[p.outcome], row)
	}
	empty, blocked := rows[adminapi.RecoveryEmpty], rows[adminapi.RecoveryBlocked]
	result.Empty, result.Blocked = len(empty), len(blocked)
	result.Partitions = firstListed(slices.Concat(blocked, empty, rows[adminapi.RecoveryCorrupt], rows[adminapi.RecoveryForced]))
	_, transactions := r.View.ByName(metadata.TransactionsTopic)
	result.TearsTransactions = transactions && result.Count > result.Blocked
	result.OpenTransactions = firstListed(r.openTransactions())
	result.Duplicates, result.KeysUnchecked = firstListed(r.duplicates), firstListed(r.keysUnchecked)
	earlier, resumed := r.earlierEnds()
	groups, complete := a.findCommitsBeyond(ctx, r, append(ends, earlier...))
	slices.SortFunc(groups, func(a, b adminapi.CommitBeyond) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	result.Groups, result.GroupsComplete = firstListed(groups), complete && !resumed && len(groups) < adminapi.ListedMax
	return result
}

// earlierEnds returns the ends of the partitions that an earlier run has forced and that have not
// grown back, so that a repeated command still names the consumer groups to reset. It leaves out
// those that have resumed, and reports whether there are any. A reset to their end would skip the
// new records, and one to their old end would rewind the groups that have read them.
func (r *recovery) earlierEnds() (ends []survey.PartitionEnd, resumed bool) {
	for _, t := range r.View.All() {
		for i, p := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			if _, planned := r.planned[id]; planned || p.Placement().Forced.Replica == 0 {
				continue
			}
			if newest := newestReplica(r.Replicas[id]); newest.Resumed {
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
func (a *Admin) findCommitsBeyond(ctx context.Context, r *recovery, ends []survey.PartitionEnd) (beyond []adminapi.CommitBeyond, complete bool) {
	// A mirror gets its lost end back from the copier, so its groups must stay where they are.
	ends = slices.DeleteFunc(ends, func(e survey.PartitionEnd) bool {
		t, _ := r.View.ByID(e.Topic)
		return t.IsMirror()
	})

	offsets, exists := r.View.ByName(metadata.OffsetsTopic)
	if !exists || len(ends) == 0 {
		return nil, true
	}
	byNode := map[int32][]int32{}
	for i := range int32(len(offsets.Partitions)) {
		if replicas := r.Replicas[metadata.PartitionID{Topic: offsets.ID, Partition: i}]; len(replicas) > 0 {
			node := newestReplica(replicas).ID.Node()
			byNode[node] = append(byNode[node], i)
		}
	}
	complete = true
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for some := range slices.Chunk(ends, adminapi.ListedMax) {
			request := survey.CommitsRequest{Offsets: byNode[node], Ends: some}
			found, err := peercall.Ask[[]adminapi.CommitBeyond](ctx, a.node, node, peercall.CommitsBeyond, request)
			if beyond = append(beyond, found...); err != nil {
				a.node.Events().Warn("failed to read the committed offsets on a node", "peer", node, "error", err)
				complete = false
				break
			}
		}
	}
	return beyond, complete
}

// announceCorruptSurvivors surveys each survivor of a recovery that needs accept-loss. Its node
// then has applied the recovery, and can be stopped at once.
func (a *Admin) announceCorruptSurvivors(ctx context.Context, r *recovery) error {
	for _, p := range r.partitions {
		if p.outcome != adminapi.RecoveryCorrupt {
			continue
		}
		request := survey.Request{Applied: a.client.Applied(), Partitions: []metadata.PartitionID{p.PartitionID}}
		if _, err := survey.Ask(ctx, a.node, p.Node, request); err != nil {
			return fmt.Errorf("%w: node %d has not confirmed the recovery; run the command again", metadata.ErrConflict, p.Node)
		}
	}
	return nil
}

// A partition that is created on a node whose disk is lost has a vacant voter: a replica that has
// never run, but is a voter of the initial snapshot. If a recovery let the partition go on without
// such replicas and kept their IDs, they would start from that snapshot on their nodes' next disks,
// and could elect an empty log among themselves. So a recovery first gives them new IDs.

// withVacantVoters returns the nodes that have a vacant voter.
func withVacantVoters(view *metadata.View) (nodes []metadata.Node) {
	for _, node := range view.Nodes() {
		isVoter := func(p metadata.Partition) bool {
			placement := p.Placement()
			replica, _ := placement.On(node.ID)
			return slices.Contains(placement.Initial, replica)
		}
		if node.Loss != "" && slices.ContainsFunc(view.All(), func(t *metadata.Topic) bool { return slices.ContainsFunc(t.Partitions, isVoter) }) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// retireVacantVoters gives the vacant voters new IDs, and leaves their nodes in DiskRecovering.
// RetireDisks skips a node without a disk, and every release must apply it alike, so each node gets
// a disk that does not exist first. An interruption leaves the node vacant or down.
func (a *Admin) retireVacantVoters(ctx context.Context) error {
	for _, node := range withVacantVoters(a.node.Topics()) {
		admit := &metadata.ReplaceDisk{Node: node.ID, Old: node.Disk, Address: node.Address}
		if _, err := io.ReadFull(a.cfg.Random, admit.New[:]); err != nil {
			return fmt.Errorf("generate disk ID: %w", err)
		}
		for _, command := range []metadata.Command{&metadata.Force{Finished: []int32{node.ID}}, admit} {
			if err := a.client.Execute(ctx, command); err != nil {
				return err
			}
		}
		view := a.node.Topics()
		if now, _ := view.Node(node.ID); now.Loss == "" && now.Disk != admit.New {
			return fmt.Errorf("%w: node %d has been given a new disk meanwhile; check whether the node is still lost", metadata.ErrConflict, node.ID)
		}
		if err := a.client.Execute(ctx, view.RetireDisks(node.ID)); err != nil {
			return err
		}
	}
	return nil
}

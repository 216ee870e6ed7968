package moves

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

const (
	// copyReviewInterval is how often a node checks that its copies still fit on its disk.
	copyReviewInterval = time.Second
	// reviewsBeforeRebuild is for how many reviews a voter's download waits before the voter is
	// rebuilt. In that time it deletes its segments below the log start offset, which may be
	// enough.
	reviewsBeforeRebuild = 10
)

var errNoRoomForSnapshot = errors.New("the disk has no room for the leader's snapshot beside this replica")

// CopyReviewerConfig is what a CopyReviewer needs. All fields are required.
type CopyReviewerConfig struct {
	Self          int32
	Metadata      Metadata
	Peers         Peers
	Leaders       *leadertable.Table
	LocalReplicas *localreplicas.Manager
	Gate          *copyspace.Gate
	Retirer       *Retirer
	// CopyRoom is diskspace.Monitor.CopyRoom.
	CopyRoom func() int64
	// Download returns how far a local replica is with the download of a snapshot.
	Download func(raftid.Group) raftlog.DownloadProgress
	// RebuildOnly is repair.Rebuilder.RequestOnly.
	RebuildOnly func(ids []metadata.PartitionID, why error)
	Logger      *slog.Logger
}

// CopyReviewer tells the node's copyspace.Gate about the copies in progress, and makes room for
// those that do not fit.
type CopyReviewer struct {
	cfg     CopyReviewerConfig
	changed chan struct{} // capacity 1

	// idle is the latest View in which the node had no copy.
	idle *metadata.View
	// waited counts the consecutive reviews that each copy has waited for.
	waited map[raftid.Group]int
	// totals has localCopy.total of the last review.
	totals map[raftid.Group]int64
}

// localCopy is a copy with what the node knows about its replica.
type localCopy struct {
	copyspace.Copy
	topic *metadata.Topic
	id    metadata.PartitionID
	// source is the node of the partition's leader, or 0 if there is none.
	source int32
	// stored is the size of the replica, and total that of the leader's, or 0 if that is unknown.
	stored, total int64
}

// NewCopyReviewer returns a CopyReviewer that does nothing until Run.
func NewCopyReviewer(cfg CopyReviewerConfig) *CopyReviewer {
	return &CopyReviewer{cfg: cfg, changed: make(chan struct{}, 1)}
}

// Wake reports that a placement may have changed. It does not block.
func (r *CopyReviewer) Wake() { workqueue.Signal(r.changed) }

// Run reviews the copies until ctx ends.
func (r *CopyReviewer) Run(ctx context.Context) {
	workqueue.Repeat(ctx, copyReviewInterval, r.changed, func() { r.review(ctx) })
}

func (r *CopyReviewer) review(ctx context.Context) {
	view, err := r.cfg.Metadata.LatestView()
	if err != nil {
		return
	}

	// A copy begins either with an unsettled partition, or with a download that asks the gate.
	stillIdle := view == r.idle || r.idle != nil && view.PartitionsSettled()
	if stillIdle && !r.cfg.Gate.ReviewDue() {
		return
	}
	local := r.findCopies(view)
	r.idle = nil
	if len(local) == 0 {
		r.idle = view
	}

	r.measure(ctx, local)
	copies := make([]copyspace.Copy, len(local))
	for i, c := range local {
		copies[i] = c.Copy
	}
	r.cfg.Gate.Review(copies)

	r.makeRoom(local)
}

// findCopies returns the wanted local replicas that do not vote yet, and the voters that download a
// snapshot.
func (r *CopyReviewer) findCopies(view *metadata.View) (local []localCopy) {
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			at := slices.Index(p.Replicas[:p.ReplicationFactor()], r.cfg.Self)
			if at < 0 {
				continue
			}

			group := raftid.Group(p.Group)
			votes := p.Settled() || slices.Contains(p.Placement().Voters, p.Placement().Wanted[at])
			if votes && r.cfg.Download(group).Missing == 0 {
				continue
			}

			local = append(local, localCopy{
				Copy:   copyspace.Copy{Group: group, Repair: p.Placement().Repairing(), Download: votes},
				topic:  t,
				id:     metadata.PartitionID{Topic: t.ID, Partition: int32(i)},
				source: max(r.cfg.Leaders.Leadership(&t.Partitions[i]).Leader, 0),
			})
		}
	}
	return local
}

// measure sets the sizes of the copies. One whose leader does not respond keeps its last total.
// Without any, it stops only at the copy margin.
func (r *CopyReviewer) measure(ctx context.Context, local []localCopy) {
	var sources []int32
	for _, c := range local {
		if c.source != 0 && r.cfg.Peers.Up(c.source) && !slices.Contains(sources, c.source) {
			sources = append(sources, c.source)
		}
	}
	sizes := survey.AskSizes(ctx, r.cfg.Peers, sources)

	before := r.totals
	r.totals = map[raftid.Group]int64{}
	for i := range local {
		c := &local[i]
		c.total = cmp.Or(sizes[c.source][uint64(c.Group)], before[c.Group])
		r.totals[c.Group] = c.total

		// At the start of a rebuild, the slot still has the old replica.
		var download raftlog.DownloadProgress
		wanted, _ := c.topic.Partitions[c.id.Partition].Placement().On(r.cfg.Self)
		replica, open := r.cfg.LocalReplicas.Replica(c.id.Topic, c.id.Partition)
		if open && r.cfg.LocalReplicas.ReplicaID(c.id) == wanted {
			download = r.cfg.Download(c.Group)
			c.stored = replica.Size()
		}

		c.BytesLeft = download.Missing
		c.Measured = c.Download || c.total > 0
		if !c.Download {
			c.BytesLeft = max(c.BytesLeft, c.total-c.stored-download.Received)
		}
	}
}

// makeRoom logs the copies that have begun to wait, and has the replicas that they replace deleted.
func (r *CopyReviewer) makeRoom(local []localCopy) {
	waiting := r.cfg.Gate.Waiting()
	waited := map[raftid.Group]int{}
	var replaced []metadata.PartitionID

	for _, c := range local {
		if waiting[c.Group] == 0 {
			continue
		}

		waited[c.Group] = r.waited[c.Group] + 1
		if waited[c.Group] == 1 {
			r.cfg.Logger.Warn("copy of a replica waits for disk space",
				"topic", c.topic.Name, "partition", c.id.Partition, "missing_bytes", waiting[c.Group])
		}

		// A voter must not forget its log, so it can give up its files only through a rebuild.
		fitsInPlace := c.total > 0 && c.total <= r.cfg.CopyRoom()+c.stored

		// The same goes for a new replica that has installed a snapshot, and needs another before
		// it votes.
		blockedByOwnFiles := c.Download || r.cfg.Download(c.Group).Missing > r.cfg.CopyRoom()
		if blockedByOwnFiles && fitsInPlace && waited[c.Group] >= reviewsBeforeRebuild {
			replaced = append(replaced, c.id)
		}
	}
	r.waited = waited
	r.cfg.RebuildOnly(replaced, errNoRoomForSnapshot)

	if len(waiting) > 0 {
		r.cfg.Retirer.requestSweep() // see Retirer.mayDropEarly
	}
}

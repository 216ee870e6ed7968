package node

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// copyReviewInterval is how often a node checks that its copies still fit on its disk.
	copyReviewInterval = time.Second
	// reviewsBeforeRebuild is for how many reviews a voter's download waits before the voter is
	// rebuilt. In that time it deletes its segments below the log start offset, which may be enough.
	reviewsBeforeRebuild = 10
)

var errNoRoomForSnapshot = errors.New("the disk has no room for the leader's snapshot beside this replica")

// guardCopies makes a replica act as if its disk were full while the node's copyspace.Gate holds it.
func (h *host) guardCopies(cfg *raftgroup.Config, id seglog.ReplicaID) {
	space, gate, log := h.node.space, h.node.moves.copies, cfg.Log

	conditions := cfg.Conditions
	cfg.Conditions = func() raftgroup.Conditions {
		held := gate.HoldsNewReplica(h.group) && !h.votes(id) || gate.HoldsDownload(h.group, log.DownloadProgress().Missing)
		return conditions() | raftgroup.DiskFull.If(held)
	}

	// A fast copy could cross the whole margin between two ticks, so each batch is checked.
	cfg.SpendSpace = func(bytes int) bool { return space.Spend(int64(bytes)) || space.Within(space.Margin()) }

	// So could the parts of several downloads that arrive together.
	cfg.AdmitPart = func(bytes int) bool {
		kept := space.Margin()
		if h.votes(id) {
			kept /= 2 // the install frees the voter's old files
		}
		return space.SpendAbove(int64(bytes), kept)
	}

	// If writes depend on this voter, its download goes on regardless, provided that it can finish.
	cfg.ClaimSpace = func(bytes int) bool {
		room := space.Room()
		if space.Full() {
			room = space.Headroom() + space.Floor()/2
		}
		return log.DownloadProgress().Missing <= max(room, 0) && space.Claim(int64(bytes))
	}

	// The obsolete files that a leader keeps for a copy take space on its own disk.
	cfg.DiskLow = gate.HalfMarginUsed
}

// votes reports whether the replica is a voter. Either the metadata or its own log may learn of its
// promotion first.
func (h *host) votes(id seglog.ReplicaID) bool {
	r := h.partition.Load()
	return slices.Contains(h.placement().Voters, id) || r != nil && r.Membership().Votes(id)
}

// copyReviewer tells the node's copyspace.Gate about the copies in progress, and makes room for
// those that do not fit.
type copyReviewer struct {
	node *Node
	// idle is the latest View in which the node had no copy.
	idle *metadata.View
	// waited counts the consecutive reviews that each copy has waited for.
	waited map[seglog.GroupID]int
	// totals has localCopy.total of the last review.
	totals map[seglog.GroupID]int64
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

// run reviews the copies until the node is closed.
func (r *copyReviewer) run() {
	workqueue.Repeat(r.node.running, copyReviewInterval, r.node.moves.review, r.review)
}

func (r *copyReviewer) review() {
	n := r.node
	view, err := n.announcedView()
	if err != nil {
		return
	}

	if view == r.idle && !n.moves.copies.ReviewDue() {
		return
	}
	local := r.findCopies(view)
	r.idle = nil
	if len(local) == 0 {
		r.idle = view
	}

	r.measure(local)
	copies := make([]copyspace.Copy, len(local))
	for i, c := range local {
		copies[i] = c.Copy
	}
	n.moves.copies.Review(copies)

	r.makeRoom(local)
}

// findCopies returns the wanted local replicas that do not vote yet, and the voters that download a
// snapshot.
func (r *copyReviewer) findCopies(view *metadata.View) (local []localCopy) {
	n := r.node
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			at := slices.Index(p.Replicas[:p.ReplicationFactor()], n.NodeID())
			if at < 0 {
				continue
			}

			group := seglog.GroupID(p.Group)
			votes := p.Settled() || slices.Contains(p.Placement().Voters, p.Placement().Wanted[at])
			if votes && r.downloadOf(group).Missing == 0 {
				continue
			}

			local = append(local, localCopy{
				Copy:   copyspace.Copy{Group: group, Repair: p.Placement().Repairing(), Download: votes},
				topic:  t,
				id:     metadata.PartitionID{Topic: t.ID, Partition: int32(i)},
				source: max(n.Leadership(t, int32(i)).Leader, 0),
			})
		}
	}
	return local
}

func (r *copyReviewer) downloadOf(group seglog.GroupID) raftlog.DownloadProgress {
	if s := r.node.repair.logs.get(group); s != nil && s.log != nil {
		return s.log.DownloadProgress()
	}
	return raftlog.DownloadProgress{}
}

// measure sets the sizes of the copies. One whose leader does not respond keeps its last total.
// Without any, it stops only at the copy margin.
func (r *copyReviewer) measure(local []localCopy) {
	n := r.node
	var sources []int32
	for _, c := range local {
		if c.source != 0 && n.Up(c.source) && !slices.Contains(sources, c.source) {
			sources = append(sources, c.source)
		}
	}
	sizes := survey.AskSizes(n.running, n, sources)

	before := r.totals
	r.totals = map[seglog.GroupID]int64{}
	for i := range local {
		c := &local[i]
		c.total = cmp.Or(sizes[c.source][uint64(c.Group)], before[c.Group])
		r.totals[c.Group] = c.total

		// At the start of a rebuild, the slot still has the old replica.
		var download raftlog.DownloadProgress
		wanted, _ := c.topic.Partitions[c.id.Partition].Placement().On(n.NodeID())
		if replica, open := n.Partition(c.id.Topic, c.id.Partition); open && n.placer.ReplicaID(c.id) == wanted {
			download = r.downloadOf(c.Group)
			c.stored = replica.Size()
		}

		c.BytesLeft = download.Missing
		if !c.Download {
			c.BytesLeft = max(c.BytesLeft, c.total-c.stored-download.Received)
		}
	}
}

// makeRoom logs the copies that have begun to wait, and has the replicas that they replace deleted.
func (r *copyReviewer) makeRoom(local []localCopy) {
	n := r.node
	waiting := n.moves.copies.Waiting()
	waited := map[seglog.GroupID]int{}
	var replaced []metadata.PartitionID

	for _, c := range local {
		if waiting[c.Group] == 0 {
			continue
		}

		waited[c.Group] = r.waited[c.Group] + 1
		if waited[c.Group] == 1 {
			n.events.Warn("copy of a replica waits for disk space", "topic", c.topic.Name, "partition", c.id.Partition, "missing_bytes", waiting[c.Group])
		}

		// A voter must not forget its log, so it can give up its files only through a rebuild.
		fitsInPlace := c.total > 0 && c.total <= n.space.CopyRoom()+c.stored

		// The same goes for a new replica that has installed a snapshot, and needs another before it
		// votes.
		blockedByOwnFiles := c.Download || r.downloadOf(c.Group).Missing > n.space.CopyRoom()
		if blockedByOwnFiles && fitsInPlace && waited[c.Group] >= reviewsBeforeRebuild {
			replaced = append(replaced, c.id)
		}
	}
	r.waited = waited
	n.moves.rebuilds.requestOnly(replaced, errNoRoomForSnapshot)

	if len(waiting) > 0 {
		workqueue.Signal(n.moves.sweep) // see mayDropEarly
	}
}

// CopiesWithoutSpace returns the number of local replicas whose copy waits for disk space.
func (n *Node) CopiesWithoutSpace() int { return len(n.moves.copies.Waiting()) }

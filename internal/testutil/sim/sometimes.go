package sim

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// What must be seen in some of many seeds.
const (
	leaderAgain       = "leaders that were deposed with an uncommitted tail and led again"
	leaderAgainCut    = "leaders that led again when that tail was cut off"
	forgotten         = "producers forgotten"
	forgottenAmong    = "messages with batches beside entries that forget producers"
	forgottenCut      = "entries that forget producers and were overwritten"
	snapshotLed       = "followers that came back by a snapshot and led"
	snapshotOvertaken = "snapshots that retention has passed while they were on their way"
	aloneForgot       = "voters that alone forgot a leader"
	readsDropped      = "reads dropped when their leader stepped down"
	inheritedAnswered = "retries answered out of a tail that another leader had left"
	windowsMoved      = "windows of five sent again to another leader"
	wrapped           = "batches behind which sequences begin at 0 again"
	leaderFull        = "full disks of leaders"
	leaderHung        = "disks of leaders that stood still"
	newerRefused      = "replicas offline since their log is newer"
	rottenOut         = "replicas not opened, since a byte is rotten"
	rottenMet         = "rotten bytes met while running"
)

// Sometimes are the counts (Result.Counts) none of which may be 0 over 200 seeds or more: what is never reached is not checked.
var Sometimes = []string{
	leaderAgain, leaderAgainCut, forgotten, forgottenAmong, forgottenCut, snapshotLed, snapshotOvertaken, aloneForgot, readsDropped,
	inheritedAnswered, windowsMoved, wrapped, leaderFull, leaderHung, newerRefused, rottenOut, rottenMet,
}

// watchRole notes when a replica steps down, and when it leads again.
func (m *member) watchRole(before, now partition.Status) {
	w, log := m.process.node.world, m.log.Segments()
	switch {
	case before.Ready && !now.Ready:
		m.noteForgets()
		if before.NextOffset > before.HighWatermark {
			m.watched.tail = log.LastIndex()
			m.watched.tailTerm, _ = log.Term(m.watched.tail)
		}
	case !before.Ready && now.Ready:
		if m.watched.installed {
			w.counts[snapshotLed]++
			m.watched.installed = false
		}
		if m.watched.tail == 0 {
			return
		}
		w.counts[leaderAgain]++
		if term, err := log.Term(m.watched.tail); err != nil || term != m.watched.tailTerm {
			w.counts[leaderAgainCut]++
		}
		m.watched.tail = 0
	}
}

// noteForgets notes the entries of a log's tail that forget producers.
func (m *member) noteForgets() {
	log := m.log.Segments()
	for i := max(m.watched.seen+1, log.FirstIndex()); i <= log.LastIndex(); i++ {
		if e, err := log.Entry(i); err == nil && (e.Kind == seglog.KindExpire || e.Kind == seglog.KindEvict) {
			m.spec.ledger.deposed(i, e.Term)
		}
	}
}

// overtaken notes a snapshot that arrives when its leader's log starts behind it.
func (n *network) overtaken(from *process, group seglog.GroupID, m *pb.Message) {
	if m.GetType() != pb.MsgSnap || from.ended {
		return
	}
	base, err := raftlog.DecodeSnapshot("sent", m.GetSnapshot().GetData())
	if r := from.replicas[group]; err == nil && r.partition != nil && r.partition.Status().LogStart > base.NextOffset {
		n.world.counts[snapshotOvertaken]++
	}
}

// forgets notes that a replica is about to forget its leader, which is there and has all others.
func (m *member) forgets(node uint32) {
	w := m.process.node.world
	for _, id := range m.spec.nodes {
		other := w.replica(m.spec, id)
		if other == nil || other.raft.Leadership().Leader != replicaOn(node) || id == node && !other.raft.Leadership().Ready {
			return
		}
	}
	w.counts[aloneForgot]++
}

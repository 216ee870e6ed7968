package sim

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// watched is what has been observed of one replica in one process.
type watched struct {
	status    partition.Status
	last      raftid.Index // last index of the log
	seen      raftid.Index // committed entries up to here have been compared
	snapshots map[raftid.Index]bool
	// members is the index of the membership, and opened the last index of the log at its start.
	members, opened raftid.Index
	// installed is set after a snapshot install. tail and tailTerm identify the last entry if the
	// replica was deposed with uncommitted entries; otherwise tail is 0.
	installed bool
	tail      raftid.Index
	tailTerm  batch.Term
	// missed is the situation to count if the replica leads, once the floor has passed its log end.
	missed string
	// manifest is the generation that checkRuns saw last, and runs are its key runs.
	manifest prefix.Generation
	runs     []prefix.File
	call     *keyCall // the latest one with keys
	// shareChecks are the checks of the current turn.
	shareChecks []func(applied raftid.Index) error
}

// onLeadershipChange records a replica's view of the leader and checks that a term has at most one
// leader.
func (m *member) onLeadershipChange(l raftgroup.Leadership) {
	w := m.process.node.world
	w.trace.add(w.now, "node %d g%d: leader %x term %d ready %t ISR size %d", m.process.node.id, m.spec.group, l.Leader, l.Term, l.Ready, len(l.InSync))
	if l.Leader == 0 {
		return
	}
	known, ok := m.spec.ledger.leaders[l.Term]
	if ok && known != l.Leader {
		w.fail("group %d: node %d reports leader %x for term %d, but another reported %x", m.spec.group, m.process.node.id, l.Leader, l.Term, known)
	}
	m.spec.ledger.leaders[l.Term], m.spec.active[l.Leader] = l.Leader, true
	m.spec.ledger.term = max(m.spec.ledger.term, l.Term)
}

// watch checks a replica after a turn.
func (m *member) watch() {
	m.watchMembership()
	if m.metadata != nil {
		m.watchMetadata()
		return
	}
	w, n := m.process.node.world, m.process.node.id
	before, now := m.watched.status, m.partition.Status()
	m.watched.status = now
	logStart := max(m.spec.ledger.logStart, m.spec.ledger.published)
	m.spec.ledger.published = max(m.spec.ledger.published, now.LogStart)
	switch {
	case now.Offline != nil:
		newer := m.spec.newer() && errors.Is(now.Offline, raftgroup.ErrNewerLog)
		if !errors.Is(now.Offline, errSync) && !m.expectedCorruption(now.Offline) && !newer {
			w.fail("node %d group %d is offline: %v", n, m.spec.group, now.Offline)
		}
	case now.LostEntries && !m.spec.rotted[m.id]:
		w.fail("node %d group %d has lost entries that it acknowledged", n, m.spec.group)
	case now.Diverged:
		w.fail("node %d group %d: producer state differs from the leader's", n, m.spec.group)
	case now.Term < before.Term || now.HighWatermark < before.HighWatermark || now.LogStart < before.LogStart:
		w.fail("node %d group %d: status went back from %+v to %+v", n, m.spec.group, before, now)
	case now.LogStart > now.HighWatermark || now.HighWatermark > now.NextOffset:
		w.fail("node %d group %d: inconsistent offsets: %+v", n, m.spec.group, now)
	}

	// An install that waits for space may have replaced the segments and not yet the prefix.
	if intent, _ := m.process.state.Pending(m.spec.group); intent.Kind == statefile.IntentInstall {
		return
	}

	m.watchLog(now, logStart)
	if w.compacting() {
		m.watchCompaction(before, now)
	}
	if w.deduplicating() {
		m.watchKeys(now)
	}
	if w.sharingKeys() {
		m.watchTopic(before, now)
	}
	if w.queueing() {
		m.watchShares()
	}
	m.watchRole(before, now)
	if now.HighWatermark > before.HighWatermark || m.watched.seen == 0 {
		m.compare(m.committed(now.HighWatermark))
	}
	if w.transacting() {
		m.watchTransactions(before, now)
	}
	if now.LogStart > before.LogStart {
		m.checkAppendTime(now.LogStart)
	}
}

// watchLog counts a truncation, and checks a snapshot that has replaced the log. logStart is the
// committed log start offset.
func (m *member) watchLog(now partition.Status, logStart batch.Offset) {
	w, n := m.process.node.world, m.process.node.id
	last := m.log.Segments().LastIndex()
	switch {
	case last < m.watched.last:
		w.counts["truncations"]++
	case m.log.Segments().FirstIndex() > m.watched.last+1 && m.watched.last > 0:
		w.counts["installs"]++
		if first := m.log.FirstOffset(); first > logStart {
			w.fail("node %d group %d: installed a snapshot at offset %d; the committed log starts at %d", n, m.spec.group, first, logStart)
		}
		m.watched.installed = true
		w.countIf(txnsInstalled, now.OpenTransactions > 0)
		w.countIf(sharesInstalled, now.ShareGroups > 0)
		m.checkInstalledKeys()
		if w.compacting() {
			m.checkInstalled()
		}
		w.after(w.between(0, time.Second), func() { w.leadAgain(m.spec, n) })
	}
	m.watched.last = last
}

// checkAppendTime checks that retention deleted no batch of Swarm.Untimed before its time.
func (m *member) checkAppendTime(logStart batch.Offset) {
	w := m.process.node.world
	created, untimed := m.spec.ledger.created[logStart]
	if !untimed || w.closing {
		return
	}
	w.counts[untimedExpired]++
	if age := w.now - created; age < w.swarm.Settings.Retention {
		w.fail("group %d: the batch before offset %d was deleted after %v, want %v", m.spec.group, logStart, age, w.swarm.Settings.Retention)
	}
}

// committed returns the last index that is certainly committed: the last batch below the high
// watermark.
func (m *member) committed(high batch.Offset) raftid.Index {
	log := m.log.Segments()
	last := m.watched.seen
	for i := max(last+1, log.FirstIndex()); i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		if err != nil {
			m.unreadable(i, err)
			return last
		}
		if e.Kind != seglog.KindBatch {
			continue
		}
		if h, _ := batch.ParseHeader(e.Data); h.NextOffset() > high {
			break
		}
		last = i
	}
	return last
}

// compare compares the committed entries up to an index with those of the other replicas.
func (m *member) compare(last raftid.Index) {
	w, log := m.process.node.world, m.log.Segments()
	defer w.checkMembership(m.spec)
	for i := max(m.watched.seen+1, log.FirstIndex()); i <= last && i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		if err != nil {
			if m.unreadable(i, err); w.sharingKeys() && m.spec.ledger.at(i) != nil {
				continue // other partitions rely on what a corrupt leader commits
			}
			return
		}
		if err := m.spec.ledger.committed(i, e); err != nil {
			w.fail("node %d group %d: %v", m.process.node.id, m.spec.group, err)
			return
		}
	}
	m.watched.seen = max(m.watched.seen, last)
}

// unreadable fails the run for a read error, unless it is injected corruption or a deleted entry, or
// a full follower has shed the index of an obsolete segment and has no space to rebuild it.
func (m *member) unreadable(i raftid.Index, err error) {
	switch {
	case m.expectedCorruption(err):
		m.process.node.world.counts[corruptAtRuntime]++
	case errors.Is(err, syscall.ENOSPC) && m.obsolete(i):
	case !errors.Is(err, seglog.ErrOutOfRange):
		m.process.node.world.fail("node %d group %d: read entry %d: %v", m.process.node.id, m.spec.group, i, err)
	}
}

// obsolete reports whether an entry is in a sealed segment that ends at or below a committed log
// start offset.
func (m *member) obsolete(i raftid.Index) bool {
	for _, next := range m.log.Segments().Segments() {
		if next.First > i {
			return next.FirstOffset <= m.spec.ledger.published
		}
	}
	return false
}

// checkSnapshots checks the snapshots on disk that are not verified yet. Everything that a snapshot
// covers is committed.
func (m *member) checkSnapshots() {
	w, n := m.process.node.world, m.process.node
	names, err := snapshot.List(n.disk, m.spec.dir())
	if err != nil {
		w.fail("node %d group %d: %v", n.id, m.spec.group, err)
		return
	}
	for _, i := range names {
		if m.watched.snapshots[i] {
			continue
		}
		m.compare(i)
		snapshot, err := snapshot.Read(n.disk, snapshotFile(m.spec.dir(), i), sections.Schema)
		if m.expectedCorruption(err) {
			m.watched.snapshots[i] = true
			continue
		}
		if err != nil {
			w.fail("node %d group %d: %v", n.id, m.spec.group, err)
			return
		}
		known, err := m.spec.ledger.checkSnapshot(snapshot)
		if err == nil && known && w.deduplicating() && m.partition != nil {
			err = m.checkKeysBefore(snapshot.NextOffset)
		}
		if err != nil {
			w.fail("node %d group %d: %v", n.id, m.spec.group, err)
			return
		}
		m.watched.snapshots[i] = known
	}
}

// snapshotFile returns the path of the snapshot at index i. It is named after the next entry.
func snapshotFile(dir string, i raftid.Index) string {
	return filepath.Join(dir, fmt.Sprintf("%020d.base", uint64(i)+1))
}

// checkSent checks that an outgoing append carries whole batches.
func (w *world) checkSent(m *pb.Message) {
	if m.GetType() != pb.MsgApp || catchup.IsFilePart(m) {
		return
	}
	batches, expires := false, false
	for _, e := range m.GetEntries() {
		h, ok := batch.ParseHeader(e.GetData())
		c, command := raftlog.DecodeCommand(e.GetData())
		if command && (c.Kind == seglog.KindExpire || c.Kind == seglog.KindEvict) {
			expires = true
		}
		if command || len(e.GetData()) == 0 || e.GetType() != pb.EntryNormal {
			continue
		}
		batches = true
		if !ok || h.Size != len(e.GetData()) || uint64(h.Term) != e.GetTerm() {
			w.fail("%s of term %d carries entry %d of term %d: batch of %d bytes with %d present and term %d",
				m.GetType(), m.GetTerm(), e.GetIndex(), e.GetTerm(), h.Size, len(e.GetData()), h.Term)
		}
	}
	if batches && expires {
		w.counts[expiryWithBatches]++
	}
}

package sim

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// erase starts a round of erasing on the node.
func (n *node) erase() {
	p := n.process
	if p == nil || p.frozen {
		return
	}
	p.flushers.EraseWAL()
	p.flush()
	for _, m := range p.ordered() {
		m.raft.ScheduleMaintenance(raftgroup.TaskErase)
		m.eraseDue = m.partition != nil
	}
	p.wake()
	p.clean(cleanerBackoff)
}

// erase runs Replica.Erase, which pauses after some entries, and compares the snapshot that it has
// derived with the ledger.
func (m *member) erase(pause func() error) error {
	w, log := m.process.node.world, m.log.Segments()
	before := log.Segments()
	err := m.partition.Erase(func(int) (err error) {
		if w.chance(100) {
			err = pause()
			before = log.Segments()
		}
		return err
	})
	if !slices.ContainsFunc(before, func(s seglog.SegmentInfo) bool { return s.First == log.FirstIndex() }) {
		w.counts[segmentsTrimmed]++
		m.checkSnapshots()
	}
	return err
}

// checkErased checks that rounds of erasing leave no deleted or compacted batch in a segment.
func (w *world) checkErased() {
	w.await(drillMax, "the last round of erasing", func() error {
		err := w.eachCompacted((*member).checkErased)
		if err != nil {
			for _, n := range w.nodes {
				n.erase()
			}
			w.runUntil(w.now+2*cleanerBackoff, func() bool { return false })
		}
		return err
	})
}

func (m *member) checkErased() error {
	log, obsolete := m.log.Segments(), max(m.partition.Status().LogStart, m.log.Prefix().Manifest().CleanPoint)
	ranges, err := log.Locate(log.FirstOffset(), obsolete, 1, true, nil)
	if len(ranges) > 0 && m.spec.corruptNode == 0 { // a leader keeps segments for a corrupt replica
		return fmt.Errorf("segments %+v have a batch below offset %d", log.Segments(), obsolete)
	}
	return err
}

//go:build integration

package nodesim

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// workUnfinished is the rule of slow disks, on which background work rests as much as it may.
const workUnfinished rule = "background work did not finish while syncs were slow"

const (
	// segmentBytes is the size of a topic that takes many steps to free, however large the steps are.
	segmentBytes = 192 * freeUnit
	// workMax is how long each kind of background work may take on slow disks.
	workMax = time.Minute
)

// Compaction, key merges, scrubbing, freeing and a follower's catch-up all finish, although a
// producer keeps every disk busy with slow syncs.
func TestBackgroundWorkFinishesOnSlowDisks(t *testing.T) {
	t.Parallel()
	e := drillEpisode{"work on slow disks", threeNodes, withoutLoss((*drill).workOnSlowDisks)}
	runDrills(t, func(uint64) script {
		return script{settings: drillSettings, feature: compactedWithKeys, scenes: []scene{{e, len(nodes)}}}
	})
}

// A node that is short of space frees a removed file at once, even if it has begun to take steps.
func TestNearlyFullDiskFreesAtOnce(t *testing.T) {
	t.Parallel()
	e := drillEpisode{"deletions on a nearly full disk", threeNodes, withoutLoss((*drill).deleteOnNearlyFullDisk)}
	runDrills(t, func(uint64) script {
		sc := outageScript(plain, scene{e, len(nodes)})
		sc.shareGroups = false
		return sc
	})
}

// interruptFreeing ends a node while it has freed a part of a file. All syncs stay slow while the
// node returns, catches up and frees the other files.
func (s *drill) interruptFreeing() {
	victim := s.anyMember()
	s.freeInSteps(victim)
	large := s.createSegment(victim)
	defer s.slowDisks()()

	m := s.machines[victim]
	m.freeStepExtra.Store(int64(100 * time.Millisecond))
	s.deleteSegment(victim, large, s.d.chance(50))
	pause(s.d.between(0, 300*time.Millisecond))
	s.end(pick(s.d, byKill, byPowerCut, s.anyEnding()), victim)
	m.freeStepExtra.Store(0)

	s.writeSome(s.topics...)
	if s.repair() {
		s.awaitFreed(victim, freeMax)
	}
}

func (s *drill) workOnSlowDisks() {
	s.freeInSteps(nodes...)
	observed, behind := s.anyMember(), s.topics[len(s.topics)-1]
	large := s.createSegment(observed)
	defer s.slowDisks()()

	// The next sync always ends before the rest for the previous one.
	busy, w := &probes{}, &writer{drillTopic: s.create("busy", topicSpec{extraAge: rarely, replicas: s.anyPlacement(1)})}
	busy.repeat(s.d, 2*time.Millisecond, func(rng) bool { return w.attempt() != nil })
	defer busy.stop()
	pause(time.Second)

	n, dir := s.nodeOf(observed), dataDir+s.directoryOf(behind)
	before, began := n.Stats(), time.Now()
	s.deleteSegment(observed, large, true)
	s.awaitFreed(observed, workMax)

	// A pass that was under way may have done most of its work earlier, so a second one must end.
	s.awaitWork("two passes of the cleaner", func() bool { return n.Stats().Cleaner.Passes >= before.Cleaner.Passes+2 })
	for range 2 {
		s.awaitWork("a pass of the scrubber", func() bool { return n.RepairStats().ScrubCompleted > began.UnixMilli() })
		began = time.Now()
	}

	// No key expires in a drill, so only a merge removes a run.
	var seen []string
	s.awaitWork("a merge of key runs", func() bool {
		earlier := seen
		seen = s.filesIn(observed, dir, ".keys")
		return slices.ContainsFunc(earlier, func(run string) bool { return !slices.Contains(seen, run) })
	})
	if n.Stats().BackgroundRest == before.BackgroundRest {
		s.fail("the background work of %v has never rested", observed)
	}

	s.end(s.anyEnding(), observed)
	pause(3 * time.Second)
	s.repair()
}

func (s *drill) deleteOnNearlyFullDisk() {
	const step = 2 * time.Second

	victim := s.anyMember()
	s.freeInSteps(victim)
	first, second := s.createSegment(victim), s.createSegment(victim)
	m := s.machines[victim]

	// The disk stays above its low-water mark, but gets into the margin. Only the current step may end.
	m.freeStepExtra.Store(int64(step))
	defer m.freeStepExtra.Store(0)
	s.deleteSegment(victim, first, true)
	s.resizeDisk(victim, s.usedBytes(victim)+drillLowWater+3*segmentBytes/2)
	defer s.resizeDisk(victim, roomyDisk)
	s.awaitFreed(victim, 2*step)

	steps, dir := m.disk.Removals().Steps, dataDir+s.directoryOf(second)
	s.deleteAnywhere(second)
	s.eventually("the second topic's files are removed", func() bool { return len(s.filesIn(victim, dir, "")) == 0 })
	if r := m.disk.Removals(); r.Steps > steps || r.Open > 0 {
		s.violate(spaceKept, "%v is nearly full, but takes %d steps and keeps %d files", victim, r.Steps-steps, r.Open)
	}
}

// freeInSteps restarts nodes unless they already free their files in steps of freeUnit.
func (s *drill) freeInSteps(ids ...nodeID) {
	if s.freeUnit != freeUnit {
		s.freeUnit = freeUnit
		s.end(bySignal, ids...)
		s.repair()
	}
}

// slowDisks makes all syncs slow. Reads take time too, or a step of background work would take none.
func (s *drill) slowDisks() (heal func()) {
	syncs := errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData, errfs.OpSyncDir}, Delay: s.d.between(20*time.Millisecond, 40*time.Millisecond)}
	reads := errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Delay: time.Millisecond}
	s.note("on all disks: %v", syncs)
	for _, id := range s.members {
		s.setDiskFaults(id, syncs, reads)
	}

	return func() {
		for _, id := range s.members {
			s.setDiskFaults(id)
		}
	}
}

// createSegment returns a topic that a node leads, and whose only segment has segmentBytes.
func (s *drill) createSegment(leader nodeID) *drillTopic {
	replicas := append([]nodeID{leader}, s.membersBut(leader)[:2]...)
	t := s.create("large", topicSpec{extraAge: rarely, minInSync: len(replicas), replicas: [][]nodeID{replicas}})
	(&writer{drillTopic: t, padding: segmentBytes}).write(0)
	return t
}

// deleteSegment deletes such a topic or only its record, and waits until a node has begun to free that.
func (s *drill) deleteSegment(on nodeID, t *drillTopic, whole bool) {
	dir, disk := dataDir+s.directoryOf(t), s.machines[on].disk
	segment := s.filesIn(on, dir, ".log")[0]
	if whole {
		s.deleteAnywhere(t)
	} else {
		s.onMember(t.subject(0)+" is emptied", func(to nodeID) *op { return s.deleteRecords(to, t.topic.name, 0, 1) })
	}

	s.eventually(on.String()+" frees "+segment, func() bool {
		return disk.Removals().Partial > 0 && !slices.Contains(s.filesIn(on, dir, ".log"), segment)
	})
}

// deleteAnywhere deletes a topic. An attempt that has timed out may have done that already.
func (s *drill) deleteAnywhere(t *drillTopic) {
	s.onMember(t.topic.name+" is deleted", func(to nodeID) *op {
		if o := s.deleteTopic(to, t.topic); o.code != kerr.UnknownTopicID.Code {
			return o
		}
		return &op{}
	})
}

func (s *drill) nodeOf(id nodeID) *node.Node { return s.machines[id].process.Load().broker.Load().Node }

// awaitWork requires that some background work is done within workMax.
func (s *drill) awaitWork(what string, done func() bool) {
	for deadline := s.now() + workMax; !s.hasFailed() && !done(); pause(time.Second) {
		if s.now() > deadline {
			s.violate(workUnfinished, "%s took more than %v", what, workMax)
		}
	}
}

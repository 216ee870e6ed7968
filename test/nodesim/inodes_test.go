//go:build integration

package nodesim

import (
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func (m *machine) withBadInodes(disk vfs.FS) vfs.FS {
	for _, inode := range m.badInodes {
		disk = inode.Wrap(disk)
	}
	return m.withBadPage(disk)
}

func (m *machine) withBadPage(disk vfs.FS) vfs.FS {
	if m.badPage == nil {
		return disk
	}
	return m.badPage.Wrap(disk)
}

// acceptLossOfPage makes a page of an only replica unreadable. The page stays so until the replica is
// writable and has been copied.
func (s *drill) acceptLossOfPage() {
	t := s.createOnlyReplica()
	pause(3 * time.Second)

	// The cluster may have moved the replica since its creation, and may do so until the node is down.
	owner, dir := nodeID(s.firstPartition(t).Replicas[0]), dataDir+s.directoryOf(t)
	s.end(s.anyEnding(), owner)
	if len(s.filesIn(owner, dir, ".log")) == 0 {
		s.note("%v no longer has the replica", owner)
		s.startAll(owner)
		s.replicate(t)
		return
	}

	m := s.machines[owner]
	files := imageOf(m.disk)
	names := slices.Concat(s.filesIn(owner, dir, ".log"), s.filesIn(owner, dir, pick(s.d, ".prefix", ".keys", ".base", ".idx")))
	name := pick(s.d, filter(names, func(name string) bool { return len(files[name]) > 0 })...)
	position := s.d.IntN(len(files[name]))
	s.note("on %v the page with byte %d of %s is unreadable", owner, position, name)
	s.counts["unreadable pages"]++
	s.suspects[owner] = true
	m.badPage = errfs.NewBadPage(name, int64(position), pick(s.d, errfs.MediumErrnos...))

	s.startAll(owner)
	s.replicate(t)
	m.badPage = nil
}

// startWithBadInodes restarts a node on which the disk fails on two files. One is the last segment of
// an only replica, whose newest records may be only in the WAL. The other belongs to a partition with
// more replicas. The node must not exit, and must keep those records until the operator has repaired
// the file system.
func (s *drill) startWithBadInodes() {
	solo := s.createOnlyReplica()
	owner := solo.spec.replicas[0][0]
	shared := s.createWith(s.feature, "shared", topicSpec{
		minInSync: 2, replicas: [][]nodeID{append([]nodeID{owner}, s.membersBut(owner)[:2]...)},
	})
	soloDir, sharedDir := dataDir+s.directoryOf(solo), dataDir+s.directoryOf(shared)
	s.writeSome(shared, solo)
	s.end(s.anyEnding(), owner)

	segments := s.filesIn(owner, soloDir, ".log")
	s.breakInode(owner, segments[len(segments)-1], pick(s.d, nil, []errfs.Kind{errfs.OpWrite}, []errfs.Kind{errfs.OpSyncData}))
	if s.d.chance(25) {
		s.breakInode(owner, path.Clean(sharedDir), []errfs.Kind{errfs.OpList, errfs.OpRemove})
	} else {
		s.breakInode(owner, pick(s.d, s.filesIn(owner, sharedDir, "")...), nil)
	}

	for range 2 {
		s.startAll(owner)
		s.awaitStart(owner)
		s.writeSome(shared)
		pause(s.d.between(0, 10*time.Second))
		if p := s.machines[owner].process.Load(); p.exited.Load() {
			s.violate(deadEnd, "%v exits because of one partition: %v", owner, p.exitReason)
		} else if p.broker.Load() == nil {
			s.violate(deadEnd, "%v does not start", owner)
		}
		s.end(s.anyEnding(), owner)
	}

	s.note("the operator repairs the file system of %v", owner)
	s.machines[owner].badInodes = nil
	s.topics = append(s.topics, shared)
	s.replicate(solo)
}

// filesIn returns the paths in a directory of a machine that end in suffix, ascending.
func (s *drill) filesIn(id nodeID, dir, suffix string) []string {
	return filter(slices.Sorted(maps.Keys(imageOf(s.machines[id].disk))), func(name string) bool {
		return strings.HasPrefix(name, dir) && strings.HasSuffix(name, suffix)
	})
}

// breakInode makes some kinds of calls on a file of a stopped node fail, or all if kinds is nil.
func (s *drill) breakInode(id nodeID, name string, kinds []errfs.Kind) {
	inode := errfs.NewBadInode(name, pick(s.d, errfs.MediumErrnos...), kinds...)
	s.note("on %v the disk fails: %v", id, inode)
	s.counts["bad inodes"]++
	s.machines[id].badInodes = append(s.machines[id].badInodes, inode)
}

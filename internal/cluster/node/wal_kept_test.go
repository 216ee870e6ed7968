//go:build integration

package node_test

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// movedSegment is a WALCrash after which the segment of topic whole was renamed.
type movedSegment struct {
	nodetest.WALCrash
	t             *testing.T
	segment, kept string
}

func crashAndMoveSegment(t *testing.T) movedSegment {
	c := nodetest.CrashWithWAL(t)
	group := raftid.Group(c.Topics["whole"].Partitions[0].Group)
	m := movedSegment{c, t, nodetest.FilesOf(t, c.FS, group, ".log")[0], filepath.Join(nodetest.Config.Dir, "unreplayed-"+datadir.GroupName(group))}
	m.rename(c.FS, m.segment, m.segment+".bak")
	return m
}

func (m movedSegment) rename(fs vfs.FS, from, to string) {
	nodetest.MustSucceed(m.t, fs.Rename(from, to))
	nodetest.MustSucceed(m.t, fs.SyncDir(filepath.Dir(to)))
}

func (m movedSegment) putBack(fs vfs.FS) { m.rename(fs, m.segment+".bak", m.segment) }

// crashesOfReplay starts a node on m.fs, and returns its disk after a kill and after a power loss
// at each step of the replay.
func (m movedSegment) crashesOfReplay() (disks []*memfs.FS) {
	rng := rand.New(rand.NewPCG(1, 1))
	fs := errfs.Wrap(m.FS, nodetest.OnOp(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
			disks = append(disks, m.FS.KillClone(), m.FS.CrashClone(50, rng))
		}
	}))
	nodetest.MustSucceed(m.t, nodetest.ReplayedDir(m.t, fs, 2).Close())
	nodetest.Close(m.t, nodetest.Open(m.t, m.FS, 2))
	return append(disks, m.FS.CrashClone(0, nil))
}

// wantRecords checks that Inspect and a start find that many records, and that the kept file goes.
func (m movedSegment) wantRecords(fs vfs.FS, want int) {
	t := m.t
	t.Helper()
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, 3), nodetest.Config.Dir)
	nodetest.MustSucceed(t, err)
	if g := found.Groups[4]; !g.Opens || int(g.Next) != want {
		t.Fatalf("Inspect = %+v, want %d records", g, want)
	}
	n := nodetest.Open(t, fs, 3)
	defer nodetest.Close(t, n)
	if _, offsets := nodetest.ReadAll(t, n, m.Topics["whole"]); len(offsets) != want {
		t.Errorf("the partition serves %v, want %d records", offsets, want)
	}
	for _, name := range []string{m.kept, m.kept + ".tmp"} {
		if _, err := fs.Open(name); err == nil {
			t.Errorf("%s still exists", name)
		}
	}
}

func TestMovedSegmentGetsItsWALRecordsAfterEveryCrash(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		for _, fs := range m.crashesOfReplay() {
			restarted := fs.KillClone()
			nodetest.Close(t, nodetest.Open(t, restarted, 3))
			for _, fs := range []vfs.FS{fs, restarted} {
				m.putBack(fs)
				m.wantRecords(fs, 6)
			}
		}
		m.putBack(m.FS)
		for _, fs := range m.crashesOfReplay() {
			m.wantRecords(fs, 6)
		}
	})
}

// putOther puts an empty segment with a changed identity into the log's directory, under the name
// of the index namedAs, and checks that a start leaves it alone. It returns the segment's path.
func (m movedSegment) putOther(first, namedAs raftid.Index, change func(*seglog.Identity)) string {
	t := m.t
	header, _, err := seglog.ReadHeader(m.FS, m.segment+".bak")
	nodetest.MustSucceed(t, err)
	change(&header.Identity)
	elsewhere := memfs.New()
	log, err := seglog.Create(seglog.Config{FS: elsewhere, Dir: "/", Identity: header.Identity}, first, 0, 0)
	nodetest.MustSucceed(t, err)
	nodetest.MustSucceed(t, log.Close())
	other, path := nodetest.Content(t, elsewhere, seglog.SegmentPath("/", first)), seglog.SegmentPath(filepath.Dir(m.segment), namedAs)
	nodetest.MustSucceed(t, vfs.ReplaceFile(m.FS, path, other))
	if nodetest.Close(t, nodetest.Open(t, m.FS, 2)); !bytes.Equal(nodetest.Content(t, m.FS, path), other) {
		t.Error("the replay has changed the segment")
	}
	return path
}

func TestKeptRecordsOutlastOtherRepairs(t *testing.T) {
	copyOf := func(size int) func(*testing.T, movedSegment) {
		return func(t *testing.T, m movedSegment) {
			nodetest.MustSucceed(t, vfs.ReplaceFile(m.FS, m.segment, nodetest.Content(t, m.FS, m.segment+".bak")[:size]))
		}
	}
	segmentOf := func(change func(*seglog.Identity)) func(*testing.T, movedSegment) {
		return func(t *testing.T, m movedSegment) {
			if path := m.putOther(2, 2, change); path != m.segment {
				t.Fatalf("wrote %s, want %s", path, m.segment)
			}
		}
	}
	for name, attempt := range map[string]func(*testing.T, movedSegment){
		"empty copy":      copyOf(0),
		"incomplete copy": copyOf(seglog.HeaderBytes + 1),
		"incomplete copy after a start": func(t *testing.T, m movedSegment) {
			nodetest.Close(t, nodetest.Open(t, m.FS, 2))
			copyOf(seglog.HeaderBytes+1)(t, m)
		},
		"copy with holes": func(t *testing.T, m movedSegment) {
			whole := nodetest.Content(t, m.FS, m.segment+".bak")
			nodetest.MustSucceed(t, vfs.ReplaceFile(m.FS, m.segment, append(whole[:seglog.HeaderBytes:seglog.HeaderBytes], make([]byte, len(whole))...)))
		},
		"segment of another partition": segmentOf(func(id *seglog.Identity) { id.Group++ }),
		"segment of another replica":   segmentOf(func(id *seglog.Identity) { id.Replica++ }),
		"segment of another cluster":   segmentOf(func(id *seglog.Identity) { id.Cluster[0]++ }),
		"later segment of another partition": func(t *testing.T, m movedSegment) {
			nodetest.MustSucceed(t, m.FS.Remove(m.putOther(100, 100, func(id *seglog.Identity) { id.Group++ })))
		},
		"earlier segment under its name": func(_ *testing.T, m movedSegment) {
			m.putOther(1, 2, func(*seglog.Identity) {})
		},
		"segment under a later name": func(t *testing.T, m movedSegment) {
			nodetest.MustSucceed(t, m.FS.Remove(m.putOther(2, 100, func(*seglog.Identity) {})))
		},
		"accept-loss --wal": func(t *testing.T, m movedSegment) {
			nodetest.CorruptFrame(t, m.FS, "gap 3")
			_, err := offline.DiscardWAL(nodetest.OfflineEnv(m.FS, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
			nodetest.MustSucceed(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				m := crashAndMoveSegment(t)
				attempt(t, m)
				nodetest.Close(t, nodetest.Open(t, m.FS, 2))
				m.putBack(m.FS)
				m.wantRecords(m.FS, 6)
			})
		})
	}
}

func TestRecordsBeforeLostFrameAreKept(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		nodetest.CorruptFrame(t, m.FS, "whole 4")
		_, err := offline.DiscardWAL(nodetest.OfflineEnv(m.FS, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		nodetest.MustSucceed(t, err)
		m.putBack(m.FS)
		_, err = offline.DiscardCorrupt(nodetest.OfflineEnv(m.FS, 2), nodetest.Config.Dir, "whole", 0, nodetest.Confirmed, nodetest.Confirmed)
		nodetest.MustSucceed(t, err)
		m.wantRecords(m.FS, 4)
	})
}

// A corrupt file is a loss like any other. Once that is accepted, even an intact copy changes
// nothing.
func TestCorruptOrOutdatedKeptRecordsAreNotReplayed(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		nodetest.Close(t, nodetest.Open(t, m.FS, 2))
		m.putBack(m.FS)
		intact := bytes.Clone(nodetest.Content(t, m.FS, m.kept))
		for _, corrupt := range [][]byte{nil, intact[:50], bytes.Replace(intact, []byte("whole 5"), []byte("WHOLE 5"), 1), bytes.Repeat(intact, 3)} {
			fs := m.FS.KillClone()
			nodetest.MustSucceed(t, vfs.ReplaceFile(fs, m.kept, corrupt))
			plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "whole", 0, nodetest.Confirmed, nodetest.Confirmed)
			if err != nil || plan.Partition.Loss.First() != 2 {
				t.Fatalf("DiscardCorrupt = %+v, %v, want a loss from offset 2", plan, err)
			}
			nodetest.MustSucceed(t, vfs.ReplaceFile(fs, m.kept, intact))
			m.wantRecords(fs, 2)
		}
	})
}

// A log that opens without another replay may be truncated, and later reach the same recovery
// point.
func TestOpenLogHasNoKeptRecords(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		replayed := m.FS.KillClone()
		m.putBack(replayed)
		nodetest.MustSucceed(t, nodetest.ReplayedDir(m.t, replayed, 2).Close())
		dir := nodetest.ReplayedDir(m.t, m.FS, 2)
		defer dir.Close()
		nodetest.MustSucceed(t, vfs.ReplaceFile(m.FS, m.segment, nodetest.Content(t, replayed, m.segment)))
		topic := m.Topics["whole"]
		log, _, err := raftlog.OpenGroup(dir.GroupConfig(raftid.Group(topic.Partitions[0].Group), topic.ID, 0))
		nodetest.MustSucceed(t, err)
		nodetest.MustSucceed(t, log.Close())
		if _, err := m.FS.CrashClone(0, nil).Open(m.kept); err == nil {
			t.Errorf("%s still exists", m.kept)
		}
	})
}

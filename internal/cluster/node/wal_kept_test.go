package node

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// movedSegment is a walCrash after which the segment of topic whole was renamed.
type movedSegment struct {
	walCrash
	t             *testing.T
	segment, kept string
}

func crashAndMoveSegment(t *testing.T) movedSegment {
	c := crashWithWAL(t)
	group := seglog.GroupID(c.topics["whole"].Partitions[0].Group)
	m := movedSegment{c, t, filesOf(t, c.fs, group, ".log")[0], filepath.Join(config.Dir, "unreplayed-"+datadir.GroupName(group))}
	m.rename(c.fs, m.segment, m.segment+".bak")
	return m
}

func (m movedSegment) rename(fs vfs.FS, from, to string) {
	mustSucceed(m.t, fs.Rename(from, to))
	mustSucceed(m.t, fs.SyncDir(filepath.Dir(to)))
}

func (m movedSegment) putBack(fs vfs.FS) { m.rename(fs, m.segment+".bak", m.segment) }

// crashesOfReplay starts a node on m.fs, and returns its disk after a kill and after a power loss
// at each step of the replay.
func (m movedSegment) crashesOfReplay() (disks []*memfs.FS) {
	rng := rand.New(rand.NewPCG(1, 1))
	fs := errfs.Wrap(m.fs, onOp(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
			disks = append(disks, m.fs.KillClone(), m.fs.CrashClone(50, rng))
		}
	}))
	mustSucceed(m.t, replayedDir(m.t, fs, 2).Close())
	closeNode(m.t, open(m.t, m.fs, 2))
	return append(disks, m.fs.CrashClone(0, nil))
}

// wantRecords checks that Inspect and a start find that many records, and that the kept file goes.
func (m movedSegment) wantRecords(fs vfs.FS, want int) {
	t := m.t
	t.Helper()
	found, err := offline.Inspect(offlineEnv(fs, 3), config.Dir)
	mustSucceed(t, err)
	if g := found.Groups[4]; !g.Opens || int(g.Next) != want {
		t.Fatalf("Inspect = %+v, want %d records", g, want)
	}
	n := open(t, fs, 3)
	defer closeNode(t, n)
	if _, offsets := readAll(t, n, m.topics["whole"]); len(offsets) != want {
		t.Errorf("the partition serves %v, want %d records", offsets, want)
	}
	for _, name := range []string{m.kept, m.kept + ".tmp"} {
		if _, err := fs.Open(name); err == nil {
			t.Errorf("%s still exists", name)
		}
	}
}

func TestMovedSegmentGetsItsWALRecordsAfterEveryCrash(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		for _, fs := range m.crashesOfReplay() {
			restarted := fs.KillClone()
			closeNode(t, open(t, restarted, 3))
			for _, fs := range []vfs.FS{fs, restarted} {
				m.putBack(fs)
				m.wantRecords(fs, 6)
			}
		}
		m.putBack(m.fs)
		for _, fs := range m.crashesOfReplay() {
			m.wantRecords(fs, 6)
		}
	})
}

// putOther puts an empty segment with a changed identity into the log's directory, under the name
// of the index namedAs, and checks that a start leaves it alone. It returns the segment's path.
func (m movedSegment) putOther(first, namedAs seglog.Index, change func(*seglog.Identity)) string {
	t := m.t
	header, _, err := seglog.ReadHeader(m.fs, m.segment+".bak")
	mustSucceed(t, err)
	change(&header.Identity)
	elsewhere := memfs.New()
	log, err := seglog.Create(seglog.Config{FS: elsewhere, Dir: "/", Identity: header.Identity}, first, 0, 0)
	mustSucceed(t, err)
	mustSucceed(t, log.Close())
	other, path := content(t, elsewhere, seglog.SegmentPath("/", first)), seglog.SegmentPath(filepath.Dir(m.segment), namedAs)
	mustSucceed(t, vfs.ReplaceFile(m.fs, path, other))
	if closeNode(t, open(t, m.fs, 2)); !bytes.Equal(content(t, m.fs, path), other) {
		t.Error("the replay has changed the segment")
	}
	return path
}

func TestKeptRecordsOutlastOtherRepairs(t *testing.T) {
	copyOf := func(size int) func(*testing.T, movedSegment) {
		return func(t *testing.T, m movedSegment) {
			mustSucceed(t, vfs.ReplaceFile(m.fs, m.segment, content(t, m.fs, m.segment+".bak")[:size]))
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
			closeNode(t, open(t, m.fs, 2))
			copyOf(seglog.HeaderBytes+1)(t, m)
		},
		"copy with holes": func(t *testing.T, m movedSegment) {
			whole := content(t, m.fs, m.segment+".bak")
			mustSucceed(t, vfs.ReplaceFile(m.fs, m.segment, append(whole[:seglog.HeaderBytes:seglog.HeaderBytes], make([]byte, len(whole))...)))
		},
		"segment of another partition": segmentOf(func(id *seglog.Identity) { id.Group++ }),
		"segment of another replica":   segmentOf(func(id *seglog.Identity) { id.Replica++ }),
		"segment of another cluster":   segmentOf(func(id *seglog.Identity) { id.Cluster[0]++ }),
		"later segment of another partition": func(t *testing.T, m movedSegment) {
			mustSucceed(t, m.fs.Remove(m.putOther(100, 100, func(id *seglog.Identity) { id.Group++ })))
		},
		"earlier segment under its name": func(_ *testing.T, m movedSegment) {
			m.putOther(1, 2, func(*seglog.Identity) {})
		},
		"segment under a later name": func(t *testing.T, m movedSegment) {
			mustSucceed(t, m.fs.Remove(m.putOther(2, 100, func(*seglog.Identity) {})))
		},
		"accept-loss --wal": func(t *testing.T, m movedSegment) {
			corruptFrame(t, m.fs, "gap 3")
			_, err := offline.DiscardWAL(offlineEnv(m.fs, 2), config.Dir, confirmedWAL)
			mustSucceed(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				m := crashAndMoveSegment(t)
				attempt(t, m)
				closeNode(t, open(t, m.fs, 2))
				m.putBack(m.fs)
				m.wantRecords(m.fs, 6)
			})
		})
	}
}

func TestRecordsBeforeLostFrameAreKept(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		corruptFrame(t, m.fs, "whole 4")
		_, err := offline.DiscardWAL(offlineEnv(m.fs, 2), config.Dir, confirmedWAL)
		mustSucceed(t, err)
		m.putBack(m.fs)
		_, err = offline.DiscardCorrupt(offlineEnv(m.fs, 2), config.Dir, "whole", 0, confirmed, confirmed)
		mustSucceed(t, err)
		m.wantRecords(m.fs, 4)
	})
}

// A corrupt file is a loss like any other. Once that is accepted, even an intact copy changes
// nothing.
func TestCorruptOrOutdatedKeptRecordsAreNotReplayed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		closeNode(t, open(t, m.fs, 2))
		m.putBack(m.fs)
		intact := bytes.Clone(content(t, m.fs, m.kept))
		for _, corrupt := range [][]byte{nil, intact[:50], bytes.Replace(intact, []byte("whole 5"), []byte("WHOLE 5"), 1), bytes.Repeat(intact, 3)} {
			fs := m.fs.KillClone()
			mustSucceed(t, vfs.ReplaceFile(fs, m.kept, corrupt))
			plan, err := offline.DiscardCorrupt(offlineEnv(fs, 2), config.Dir, "whole", 0, confirmed, confirmed)
			if err != nil || plan.Partition.Loss.First() != 2 {
				t.Fatalf("DiscardCorrupt = %+v, %v, want a loss from offset 2", plan, err)
			}
			mustSucceed(t, vfs.ReplaceFile(fs, m.kept, intact))
			m.wantRecords(fs, 2)
		}
	})
}

// A log that opens without another replay may be truncated, and later reach the same recovery
// point.
func TestOpenLogHasNoKeptRecords(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		replayed := m.fs.KillClone()
		m.putBack(replayed)
		mustSucceed(t, replayedDir(m.t, replayed, 2).Close())
		dir := replayedDir(m.t, m.fs, 2)
		defer dir.Close()
		mustSucceed(t, vfs.ReplaceFile(m.fs, m.segment, content(t, replayed, m.segment)))
		topic := m.topics["whole"]
		log, _, err := raftlog.OpenGroup(dir.GroupConfig(seglog.GroupID(topic.Partitions[0].Group), topic.ID, 0))
		mustSucceed(t, err)
		mustSucceed(t, log.Close())
		if _, err := m.fs.CrashClone(0, nil).Open(m.kept); err == nil {
			t.Errorf("%s still exists", m.kept)
		}
	})
}

package backup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// flipBit changes a file durably. A negative position counts from the end.
func flipBit(t *testing.T, fsys vfs.FS, path string, at int) {
	t.Helper()
	d := directory{fs: fsys}
	whole, err := d.readWhole(path)
	noError(t, err)
	whole[(at+len(whole))%len(whole)] ^= 1
	noError(t, d.write(path, whole))
	noError(t, fsys.SyncDir(path[:strings.LastIndex(path, "/")]))
}

// wantIntactAfterRun checks that a run leaves a backup whose every byte is intact.
func (n *testNode) wantIntactAfterRun(disk vfs.FS) Summary {
	n.t.Helper()
	s := n.backUp(disk)
	_, err := restore(n.t, disk, nil)
	noError(n.t, err)
	return s
}

// The first bit of a segment is in its snapshot, and the last one in an entry.
func TestRunCopiesCorruptFilesAgain(t *testing.T) {
	keyed := startKeyedNode(t, "compact,delete")
	keyed.compact(smallFiles)
	kinds := map[string]bool{}
	for _, n := range []*testNode{startFilledNode(t), keyed} {
		intact := memfs.New()
		n.backUp(intact)
		n.put("new", 1)                                                 // extends the last segment
		for _, name := range names(t, intact, backupDir+"/files")[1:] { // each run writes a new metadata file
			kinds[name[strings.LastIndex(name, "."):]] = true
			for _, at := range []int{0, -1} {
				disk := intact.KillClone()
				flipBit(t, disk, backupDir+"/files/"+name, at)
				if s := n.wantIntactAfterRun(disk); !slices.Equal(s.CorruptFiles, []string{name}) {
					t.Errorf("corrupt files = %v, want %s", s.CorruptFiles, name)
				}
			}
		}
	}
	if len(kinds) != 3 {
		t.Errorf("kinds of files = %v, want segments, prefix files and key runs", kinds)
	}
}

// corruptBackup returns a backup of n with a flipped bit in an entry of the first segment of orders/0.
func (n *testNode) corruptBackup() *memfs.FS {
	disk := memfs.New()
	n.backUp(disk)
	l := storedOrders(n.t, disk)
	flipBit(n.t, disk, backupDir+"/files/"+segmentName(l.Group, l.Segments[0]), -1)
	return disk
}

func TestRepairSurvivesEveryFault(t *testing.T) {
	n := startFilledNode(t)
	n.checkRepairSurvivesEveryFault(n.corruptBackup())
}

func TestRunRepairsSegmentWhoseStartTheLeaderHasErased(t *testing.T) {
	for _, records := range []int{8, 20} { // in one segment and in two
		n := startNode(t, memfs.New(), func(c *broker.Config) { c.Settings["log.erase.interval.ms"] = "20" })
		n.create("orders", 1)
		n.produce("orders", records)
		disk := n.corruptBackup()
		n.trim(5, 2)
		n.checkRepairSurvivesEveryFault(disk)
		n.produce("orders", 1)
		n.backUp(disk)
		n.wantRestores(disk)
	}
}

// checkRepairSurvivesEveryFault leaves a repaired backup on disk.
func (n *testNode) checkRepairSurvivesEveryFault(disk *memfs.FS) {
	t := n.t
	for i := 0; ; i++ {
		clone := disk.KillClone()
		failing, failed := failAt(clone, i, errfs.ShortWrite(3, syscall.ENOSPC))
		if _, _ = Run(t.Context(), n.options(failing)); !failed() {
			break
		}
		n.wantIntactAfterRun(clone.KillClone())
	}
	recording, left := crashes(disk)
	n.backUp(recording)
	for _, crashed := range *left {
		n.wantIntactAfterRun(crashed)
	}
	_, err := restore(t, disk.CrashClone(0, nil), nil)
	noError(t, err)
}

// No run succeeds while the backup needs a corrupt file.
func TestRunFailsUntilCorruptFileIsRepairedOrObsolete(t *testing.T) {
	n := startFilledNode(t)
	disk := n.corruptBackup()
	n.beforeRead = func(adminapi.ReadLogArguments) error { return errors.New("not leader") }
	for _, skip := range []bool{false, true} {
		o := n.options(disk)
		o.SkipUnavailable = skip
		if _, err := Run(t.Context(), o); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("SkipUnavailable = %v: error = %v, want ErrCorrupt", skip, err)
		}
	}
	n.beforeRead = nil
	n.trim(15, 2)
	n.wantIntactAfterRun(disk)
}

func TestRunsVerifyTheWholeBackupInTurn(t *testing.T) {
	const files = 28
	for interval, wantRuns := range map[time.Duration]int{
		-time.Hour: files / 2, time.Minute: files / 2, 24 * time.Hour: 7, 30 * 24 * time.Hour: 1,
	} {
		m := &manifest{}
		for i := range files {
			m.Logs = append(m.Logs, storedLog{Group: raftid.Group(files - i), Segments: []segment{{content: content{Bytes: verifyBytesMin / 2}}}})
		}
		verified := map[string]int{}
		for range 2 * wantRuns {
			for _, f := range m.filesToVerify(m.Started.Add(interval)) {
				verified[f.name]++
				m.Verified = f.name
			}
		}
		if counts := slices.Collect(maps.Values(verified)); fmt.Sprint(counts) != fmt.Sprint(slices.Repeat([]int{2}, files)) {
			t.Errorf("%d runs every %v verified the files %v times, want each twice", 2*wantRuns, interval, counts)
		}
	}
}

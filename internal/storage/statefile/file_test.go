package statefile

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

const stateDir = "/data"

var (
	testNode = NodeIdentity{Cluster: [16]byte{1, 2, 3}, Node: 7}
	boot1    = [16]byte{0xb1}
	boot2    = [16]byte{0xb2}
)

func createState(t testing.TB, fsys vfs.FS) *File {
	t.Helper()
	s, err := Create(fsys, stateDir, testNode, boot1)
	must(t, err)
	return s
}

func openState(t testing.TB, fsys vfs.FS, boot [16]byte) (*File, Report) {
	t.Helper()
	s, report, err := Open(fsys, stateDir, boot)
	must(t, err)
	return s, report
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func synced(t testing.TB, s *File) func(Position, error) {
	return func(pos Position, err error) {
		t.Helper()
		must(t, err)
		must(t, s.Sync(pos))
	}
}

func wantGroup(t testing.TB, s *File, g raftid.Group, want GroupState) {
	t.Helper()
	if got, ok := s.Group(g); !ok || got != want {
		t.Fatalf("group %d = %+v (known: %t), want %+v", g, got, ok, want)
	}
}

func TestStateRoundTrip(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	if _, _, err := Open(mem, stateDir, boot1); !errors.Is(err, ErrNotExist) {
		t.Fatalf("empty directory: err = %v, want ErrNotExist", err)
	}
	if _, _, err := Open(mem, "/nowhere", boot1); !errors.Is(err, ErrNotExist) {
		t.Fatalf("missing directory: err = %v, want ErrNotExist", err)
	}
	s := createState(t, mem)
	must(t, s.CreateReplica(4, 70, 1))
	must(t, s.CreateReplica(0, 71, 1))
	synced(t, s)(s.SetVote(4, 2, 70))
	synced(t, s)(s.SetCommit(4, 9))
	point := seglog.RecoveryPoint{Index: 8, Segment: 2, Position: 1000}
	synced(t, s)(s.SetRecoveryPoint(4, point))
	must(t, s.Close())
	if err := s.Sync(1); !errors.Is(err, errStateClosed) {
		t.Fatalf("Sync after Close = %v, want errStateClosed", err)
	}
	if err := s.Close(); !errors.Is(err, errStateClosed) {
		t.Fatalf("second Close = %v, want errStateClosed", err)
	}

	if _, err := Create(mem, stateDir, testNode, boot1); !errors.Is(err, fs.ErrExist) {
		t.Fatalf("second Create = %v, want fs.ErrExist", err)
	}
	s, report := openState(t, mem, boot1)
	if want := (Report{SameBoot: true}); report != want {
		t.Fatalf("unexpected report %+v", report)
	}
	if got := s.Node(); got != testNode {
		t.Fatalf("Node = %+v, want testNode", got)
	}
	if got := fmt.Sprint(s.Groups()); got != "[0 4]" {
		t.Fatalf("Groups = %s, want [0 4]", got)
	}
	wantGroup(t, s, 0, GroupState{Replica: 71, Live: true, Term: 1})
	wantGroup(t, s, 4, GroupState{Replica: 70, Live: true, Term: 2, Vote: 70, Commit: 9, RecoveryPoint: point})
	if _, ok := s.Group(5); ok {
		t.Fatal("group 5 exists")
	}
}

func TestStateNeverRegresses(t *testing.T) {
	s := createState(t, vfstest.NewDisk(t, stateDir))
	must(t, s.CreateReplica(1, 70, 1))
	synced(t, s)(s.SetVote(1, 5, 70))
	synced(t, s)(s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 10, Segment: 2, Position: 3}))
	synced(t, s)(s.SetCommit(1, 10))

	// Redundant lower bounds write nothing.
	end := s.end
	synced(t, s)(s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 10, Segment: 11, Position: 100}))
	synced(t, s)(s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 9, Segment: 2, Position: 2}))
	synced(t, s)(s.SetCommit(1, 3))
	synced(t, s)(s.SetVote(1, 5, 70))
	if s.end != end {
		t.Fatalf("redundant records wrote %d bytes, want 0", s.end-end)
	}

	crashtest.WantBug(t, "older term", func() { _, _ = s.SetVote(1, 4, 0) })
	s = createState(t, vfstest.NewDisk(t, stateDir))
	must(t, s.CreateReplica(1, 70, 1))
	synced(t, s)(s.SetVote(1, 5, 70))
	crashtest.WantBug(t, "other vote", func() { _, _ = s.SetVote(1, 5, 71) })
	crashtest.WantBug(t, "vote without a replica", func() { _, _ = createState(t, vfstest.NewDisk(t, stateDir)).SetVote(1, 5, 71) })
	crashtest.WantBug(t, "second CreateReplica", func() {
		s := createState(t, vfstest.NewDisk(t, stateDir))
		must(t, s.CreateReplica(1, 70, 1))
		_ = s.CreateReplica(1, 71, 1)
	})
	crashtest.WantBug(t, "sync beyond the end", func() { _ = createState(t, vfstest.NewDisk(t, stateDir)).Sync(1000) })
}

// The machine boots, and the process crashes while recovering its logs. The next process must still
// treat the remaining logs as written before a machine crash.
func TestSameBootOnlyAfterRecovery(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))

	mem = mem.CrashClone(100, nil)
	for range 2 {
		_, report := openState(t, mem, boot2)
		if report.SameBoot {
			t.Fatal("SameBoot before FinishRecovery")
		}
		mem = mem.KillClone()
	}
	s, _ = openState(t, mem, boot2)
	must(t, s.FinishRecovery())
	must(t, s.FinishRecovery())
	if _, report := openState(t, mem.CrashClone(0, nil), boot2); !report.SameBoot {
		t.Fatal("FinishRecovery was not recorded")
	}
}

// The replica record survives a crash but the vote after it does not. The creation was never
// acknowledged.
func TestReplicaWithoutVoteIsNotCreated(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	end := s.end
	must(t, s.CreateReplica(1, 70, 1))
	must(t, s.Close())
	truncateStateFile(t, mem, end+recordSize(recordReplica)+40)

	s, report := openState(t, mem, boot1)
	if report.TruncatedBytes == 0 || report.TruncatedBytes > 40 {
		t.Fatalf("unexpected report %+v", report)
	}
	if _, ok := s.Group(1); ok || len(s.Groups()) != 0 {
		t.Fatal("group without its first vote exists")
	}
	must(t, s.CreateReplica(1, 70, 1))
	must(t, s.Close())
	s, _ = openState(t, mem, boot1)
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1})
}

// truncateStateFile leaves the file as a crash before its sync could.
func truncateStateFile(t testing.TB, mem *memfs.FS, size int64) {
	t.Helper()
	writeSyncMark(mem, stateDir, 0)
	f, err := mem.Open(stateDir + "/" + stateName(1))
	must(t, err)
	must(t, f.Truncate(size))
	must(t, f.SyncData())
	must(t, f.Close())
}

// A page is lost and the next one survives. That is corruption unless the page was unsynced and the
// machine crashed.
func TestLostPageIsCorruptionUnlessUnsyncedAtCrash(t *testing.T) {
	const pages = 3
	fill := func(t *testing.T, syncEach bool) (*memfs.FS, int64) {
		mem := vfstest.NewDisk(t, stateDir)
		s := createState(t, mem)
		must(t, s.CreateReplica(1, 70, 1))
		end := s.end
		for i := raftid.Index(2); s.end < pages*4096; i++ {
			pos, err := s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: i, Segment: 2})
			must(t, err)
			if syncEach {
				must(t, s.Sync(pos))
			}
		}
		must(t, s.Close())
		f, err := mem.Open(stateDir + "/" + stateName(1))
		must(t, err)
		must(t, f.WriteVAt([][]byte{make([]byte, 4096)}, 4096))
		must(t, f.Close())
		return mem, end
	}

	mem, _ := fill(t, true)
	for _, boot := range [][16]byte{boot1, boot2} {
		_, _, err := Open(mem, stateDir, boot)
		if _, ok := errors.AsType[*CorruptionError](err); !ok {
			t.Fatalf("lost synced page: err = %v, want a *CorruptionError", err)
		}
	}
	mem, _ = fill(t, false)
	_, _, err := Open(mem, stateDir, boot1)
	if _, ok := errors.AsType[*CorruptionError](err); !ok {
		t.Fatalf("lost page without a machine crash: err = %v, want a *CorruptionError", err)
	}
	writeSyncMark(mem, stateDir, 0) // the machine crashed before the sync of Close
	s, report := openState(t, mem, boot2)
	if report.TruncatedBytes < 4096 {
		t.Fatalf("unexpected report %+v", report)
	}
	if state, ok := s.Group(1); !ok || state.RecoveryPoint.Index == 0 {
		t.Fatalf("group = %+v, want a recovery point", state)
	}
}

// fdatasync fails and the process exits, but the page cache still shows the vote to the next
// process. Once that process has opened the file, the vote must survive a machine crash.
func TestVoteIsDurableAfterFailedSyncAndReopen(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	pos, err := s.SetVote(1, 2, 70)
	must(t, err)
	mem.FailSync(syscall.EIO)
	if err := s.Sync(pos); !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), s.name) {
		t.Fatalf("Sync = %v, want EIO with the file name", err)
	}
	if _, err := s.SetVote(1, 3, 70); !errors.Is(err, syscall.EIO) {
		t.Fatalf("SetVote after a failed sync = %v, want EIO", err)
	}
	if err := s.Sync(1); !errors.Is(err, syscall.EIO) {
		t.Fatalf("Sync after a failed sync = %v, want EIO", err)
	}

	mem = mem.KillClone()
	s, report := openState(t, mem, boot1)
	if !report.SameBoot || report.TruncatedBytes != 0 {
		t.Fatalf("unexpected report %+v", report)
	}
	want := GroupState{Replica: 70, Live: true, Term: 2, Vote: 70}
	wantGroup(t, s, 1, want)
	s, _ = openState(t, mem.CrashClone(0, nil), boot2)
	wantGroup(t, s, 1, want)
}

func TestFailedStateWriteIsPermanent(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	must(t, s.Close())
	// The first write is Open rewriting the last records.
	second := errfs.OnIndex(1, errfs.ShortWrite(30, syscall.EIO))
	s, _ = openState(t, errfs.Wrap(mem, errfs.On(errfs.OpWrite, exceptSyncMark{second})), boot1)
	if _, err := s.SetVote(1, 2, 70); !errors.Is(err, syscall.EIO) {
		t.Fatalf("SetVote = %v, want EIO", err)
	}
	for range 2 {
		if _, err := s.SetVote(1, 3, 70); !errors.Is(err, syscall.EIO) {
			t.Fatalf("later SetVote = %v, want EIO", err)
		}
	}
	if err := s.Close(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("Close = %v, want EIO", err)
	}
	s, report := openState(t, mem, boot1)
	if report.TruncatedBytes == 0 || report.TruncatedBytes > 30 {
		t.Fatalf("unexpected report %+v", report)
	}
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1})
}

// Records of a later version are rejected with their position, and the files are unchanged.
func TestOpenStateRejectsNewerFormat(t *testing.T) {
	node := stateRecord{recordType: recordNode, format: 1, oldestReader: 1, identity: testNode}
	newer := node
	newer.format, newer.oldestReader = 3, 2
	readable := node
	readable.format = 2
	replica := stateRecord{recordType: recordReplica, group: 1, replica: 70, life: replicaLive}
	vote := stateRecord{recordType: recordVote, group: 1, term: 1}
	intent := stateRecord{recordType: recordIntent, group: 1, intent: IntentTruncate, index: 5}
	done := stateRecord{recordType: recordDone, group: 1, intentSequence: 5}
	point := stateRecord{recordType: recordRecoveryPoint, group: 1, index: 5}
	unknown := stateRecord{recordType: 99}
	for _, test := range []struct {
		name     string
		records  []stateRecord
		rejected bool
	}{
		{name: "readable newer format", records: []stateRecord{readable}, rejected: false},
		{name: "newer format", records: []stateRecord{newer}, rejected: true},
		{name: "unknown record", records: []stateRecord{node, unknown}, rejected: true},
		{name: "finished intent", records: []stateRecord{node, replica, vote, point, intent, done}, rejected: false},
		{name: "unknown intent", records: []stateRecord{node, replica, vote, {recordType: recordIntent, group: 1, intent: 7, index: 5}}, rejected: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			mem := vfstest.NewDisk(t, stateDir)
			writeRecords(t, mem, test.records)
			s, _, err := Open(mem, stateDir, boot1)
			newer, isNewer := errors.AsType[*seglog.NewerFormatError](err)
			if isNewer != test.rejected || err != nil && !isNewer {
				t.Fatalf("unexpected Open result: %v", err)
			}
			if isNewer {
				if newer.File == "" || newer.Detail == "" {
					t.Fatalf("error lacks the file or detail: %v", err)
				}
				return
			}
			if state, ok := s.Group(1); ok && state.RecoveryPoint != (seglog.RecoveryPoint{}) {
				t.Fatalf("intent did not clear the recovery point: %+v", state)
			}
		})
	}
}

// writeRecords writes a state file with the given records and sequences from 1.
func writeRecords(t testing.TB, mem *memfs.FS, records []stateRecord) {
	t.Helper()
	var b []byte
	var at link
	for _, r := range records {
		at.sequence++
		b, at.previous = appendRecord(b, at, r)
	}
	vfstest.Write(t, mem, stateDir+"/"+stateName(1), b)
}

func TestInvalidRecordWithValidCRCIsCorruption(t *testing.T) {
	node := stateRecord{recordType: recordNode, format: 1, oldestReader: 1, identity: testNode}
	replica := stateRecord{recordType: recordReplica, group: 1, replica: 70, life: replicaLive}
	vote := func(term, vote uint64) stateRecord {
		return stateRecord{recordType: recordVote, group: 1, term: term, vote: vote}
	}
	tombstone := stateRecord{recordType: recordReplica, group: 1, replica: 70, life: replicaDeleted}
	next := stateRecord{recordType: recordReplica, group: 1, replica: 71, life: replicaLive}
	point := func(index raftid.Index) stateRecord {
		return stateRecord{recordType: recordRecoveryPoint, group: 1, index: index}
	}
	void := func(frame wal.Sequence) stateRecord {
		return stateRecord{recordType: recordVoid, group: 1, voidUpTo: frame}
	}
	commit := func(index raftid.Index) stateRecord {
		return stateRecord{recordType: recordCommit, group: 1, index: index}
	}
	for _, test := range []struct {
		name    string
		records []stateRecord
		good    bool
	}{
		{name: "next replica of a group", records: []stateRecord{node, replica, vote(4, 1), tombstone, next, vote(1, 0)}, good: true},
		{name: "two nodes", records: []stateRecord{node, node}, good: false},
		{name: "no node", records: []stateRecord{replica}, good: false},
		{name: "node 0", records: []stateRecord{{recordType: recordNode, format: 1, oldestReader: 1}}, good: false},
		{name: "oldest reader above format", records: []stateRecord{{recordType: recordNode, format: 0, oldestReader: 1, identity: testNode}}, good: false},
		{name: "term decreases", records: []stateRecord{node, replica, vote(2, 0), vote(1, 0)}, good: false},
		{name: "vote changes", records: []stateRecord{node, replica, vote(2, 1), vote(2, 2)}, good: false},
		{name: "vote is withdrawn", records: []stateRecord{node, replica, vote(2, 1), vote(2, 0)}, good: false},
		{name: "vote without replica", records: []stateRecord{node, vote(2, 1)}, good: false},
		{name: "recovery point decreases", records: []stateRecord{node, replica, vote(1, 0), point(5), point(4)}, good: false},
		{name: "commit decreases", records: []stateRecord{node, replica, vote(1, 0), commit(5), commit(4)}, good: false},
		{name: "vote of a deleted replica", records: []stateRecord{node, replica, vote(1, 0), tombstone, vote(2, 0)}, good: false},
		{name: "deleted replica returns", records: []stateRecord{node, replica, vote(1, 0), tombstone, replica}, good: false},
		{name: "second replica", records: []stateRecord{node, replica, vote(1, 0), next}, good: false},
		{name: "unknown replica state", records: []stateRecord{node, {recordType: recordReplica, group: 1, replica: 70, life: 3}}, good: false},
		{name: "WAL grows and advances", records: []stateRecord{node, layoutRecord(1, 1), layoutRecord(1, 2), layoutRecord(9, 2)}, good: true},
		{name: "next WAL", records: []stateRecord{node, layoutRecord(9, 2), {recordType: recordWAL}, layoutRecord(1, 1)}, good: true},
		{name: "WAL without files", records: []stateRecord{node, layoutRecord(1, 0)}, good: false},
		{name: "WAL loses a file", records: []stateRecord{node, layoutRecord(1, 2), layoutRecord(1, 1)}, good: false},
		{name: "WAL start decreases", records: []stateRecord{node, layoutRecord(9, 1), layoutRecord(8, 1)}, good: false},
		{name: "void records", records: []stateRecord{node, replica, vote(1, 0), layoutRecord(3, 1), void(3), void(4)}, good: true},
		{name: "void record decreases", records: []stateRecord{node, replica, vote(1, 0), layoutRecord(3, 1), void(4), void(3)}, good: false},
		{name: "void record without a WAL", records: []stateRecord{node, replica, vote(1, 0), void(3)}, good: false},
		{name: "void record without a replica", records: []stateRecord{node, layoutRecord(3, 1), void(3)}, good: false},
		{name: "done without an intent", records: []stateRecord{node, replica, vote(1, 0), {recordType: recordDone, group: 1, intentSequence: 2}}, good: false},
	} {
		t.Run(test.name, func(t *testing.T) {
			mem := vfstest.NewDisk(t, stateDir)
			writeRecords(t, mem, test.records)
			_, _, err := Open(mem, stateDir, boot1)
			corruption, isCorruption := errors.AsType[*CorruptionError](err)
			if isCorruption == test.good || err != nil && !isCorruption {
				t.Fatalf("unexpected Open result: %v", err)
			}
			if isCorruption && (corruption.File == "" || corruption.Detail == "") {
				t.Fatalf("error lacks the file or detail: %v", err)
			}
		})
	}
}

// A valid record whose sequence or previous CRC does not continue the chain can be left over from
// an older torn tail. It is not part of the state.
func TestRecordOutsideChainIsTruncated(t *testing.T) {
	node := stateRecord{recordType: recordNode, format: 1, oldestReader: 1, identity: testNode}
	replica := stateRecord{recordType: recordReplica, group: 1, replica: 70, life: replicaLive}
	vote := stateRecord{recordType: recordVote, group: 1, term: 1}
	for _, test := range []struct {
		name                string
		sequence, corrupted uint64
	}{
		{"intact chain", 4, 0},
		{"a record is missing", 5, 0},
		{"a record is repeated", 3, 0},
		{"different predecessor", 4, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			var b []byte
			at := link{sequence: 1}
			for _, r := range []stateRecord{node, replica, vote} {
				b, at.previous = appendRecord(b, at, r)
				at.sequence++
			}
			at = link{sequence: test.sequence, previous: at.previous + uint32(test.corrupted)}
			b, _ = appendRecord(b, at, stateRecord{recordType: recordVote, group: 1, term: 2})
			mem := vfstest.NewDisk(t, stateDir)
			vfstest.Write(t, mem, stateDir+"/"+stateName(1), b)
			s, report := openState(t, mem, boot2)
			want := GroupState{Replica: 70, Live: true, Term: 1}
			if test.name == "intact chain" {
				want.Term = 2
			} else if report.TruncatedBytes == 0 {
				t.Fatal("nothing was truncated")
			}
			wantGroup(t, s, 1, want)
		})
	}
}

// Leftovers of an interrupted rewrite are removed, and unrelated files stay.
func TestOpenStateRemovesLeftovers(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	s.rewrite()
	must(t, s.err)
	must(t, s.Close())
	for _, name := range []string{stateName(1), stateName(3) + vfs.TemporarySuffix, "state-1", "state-000000000000000A"} {
		f, err := mem.Create(stateDir + "/" + name)
		must(t, err)
		must(t, f.Close())
	}
	s, _ = openState(t, mem, boot1)
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1})
	names, err := mem.List(stateDir)
	must(t, err)
	if got := fmt.Sprint(names); got != fmt.Sprintf("[%s state-000000000000000A state-1 synced]", stateName(2)) {
		t.Fatalf("files = %s, want the newest generation and the unrelated files", got)
	}
}

func TestStateRecordGoldenBytes(t *testing.T) {
	b, _ := appendRecord(nil, link{sequence: 5, durable: 4, previous: 0x01020304},
		stateRecord{recordType: recordVote, group: 9, term: 3, vote: 1<<32 | 1})
	want := "4f4d5331" + "0000001a" + "0000000000000005" + "0000000000000004" + "01020304" + "384cf310" +
		"04" + "01" + "0000000000000009" + "0000000000000003" + "0000000100000001" + "000000000000"
	if got := hex.EncodeToString(b); got != want {
		t.Fatalf("got\n%s, want\n%s", got, want)
	}
}

func TestManifestGenerationLastsAsLongAsItsReplica(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(4, 70, 1))
	must(t, s.RecordManifest(4, 70, 5))
	must(t, s.RecordManifest(4, 70, 3))
	must(t, s.RecordManifest(4, 69, 9)) // of an earlier replica
	for _, rewrite := range []bool{false, true} {
		if rewrite {
			s.mu.Lock()
			s.rewrite()
			s.mu.Unlock()
		}
		must(t, s.Close())
		s, _ = openState(t, mem, boot1)
		wantGroup(t, s, 4, GroupState{Replica: 70, Live: true, Term: 1, Manifest: 5})
	}
	must(t, s.DeleteReplicas(Replica{Group: 4, ID: 70}))
	must(t, s.CreateReplica(4, 71, 1))
	must(t, s.RecordManifest(4, 70, 6))
	wantGroup(t, s, 4, GroupState{Replica: 71, Live: true, Term: 1})
	must(t, s.Close())
}

// A rewrite keeps pending intents under new sequences, and they can still be finished.
func TestIntentsSurviveStateRewrite(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	for g := range raftid.Group(4) {
		must(t, s.CreateReplica(g, 70, 1))
	}
	must(t, s.appendAndSync(stateRecord{recordType: recordIntent, group: 1, intent: IntentTruncate, index: 9}))
	must(t, s.appendAndSync(stateRecord{recordType: recordIntent, group: 2, intent: IntentDelete}))
	must(t, s.appendAndSync(stateRecord{recordType: recordIntent, group: 3, intent: IntentDiscard, index: 7}))
	before := stateGroups(s)
	for range 2 {
		s.rewrite()
		must(t, s.err)
		if s.table.live != s.end {
			t.Fatalf("live size %d, rewritten size %d", s.table.live, s.end)
		}
		must(t, s.Close())
		s, _ = openState(t, mem, boot1)
		if after := stateGroups(s); fmt.Sprint(after) != fmt.Sprint(before) {
			t.Fatalf("groups changed from %v to %v", before, after)
		}
	}
	crashtest.WantBug(t, "second intent while one is pending", func() {
		s, _ := openState(t, mem.KillClone(), boot1)
		_ = s.appendAndSync(stateRecord{recordType: recordIntent, group: 1, intent: IntentDiscard, index: 9})
	})
	s.rewrite()
	must(t, s.Finish(1, seglog.RecoveryPoint{})) // under its new sequence
	openState(t, mem.KillClone(), boot1)
	must(t, s.Finish(1, seglog.RecoveryPoint{})) // again
	// replaces the pending intent
	must(t, s.appendAndSync(stateRecord{recordType: recordIntent, group: 3, intent: IntentDelete}))
	if got := s.deleting(); !slices.Equal(got, []raftid.Group{2, 3}) {
		t.Fatalf("pending deletions = %v, want [2 3]", got)
	}
	tombstone := stateRecord{recordType: recordReplica, group: 2, replica: 70, life: replicaDeleted}
	must(t, s.appendAndSync(tombstone))
	must(t, s.appendAndSync(tombstone)) // again
	s.rewrite()
	must(t, s.Close())
	s, _ = openState(t, mem, boot1)
	if _, pending := s.Pending(1); pending || !slices.Equal(s.deleting(), []raftid.Group{3}) {
		t.Fatalf("%v", stateGroups(s))
	}
	wantGroup(t, s, 2, GroupState{Replica: 70})
	must(t, s.Close())
}

// deleting returns the groups that have a delete intent, ascending.
func (s *File) deleting() []raftid.Group {
	s.mu.Lock()
	defer s.mu.Unlock()
	var groups []raftid.Group
	for _, g := range s.table.groupIDs() {
		if s.table.intents[g].record.intent == IntentDelete {
			groups = append(groups, g)
		}
	}
	return groups
}

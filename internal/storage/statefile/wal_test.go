package statefile

import (
	"maps"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/wal"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func layoutRecord(start wal.Sequence, files uint32) stateRecord {
	return stateRecord{recordType: recordWAL, wal: wal.Layout{Salt: wal.Salt{7, 15: 8}, Start: start, Files: files, FileBytes: 1 << 20}}
}

// A rewrite keeps the layout and the void records that still void a frame of a live replica.
func TestWALRecordsSurviveRewrite(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.appendAndSync(layoutRecord(1, 2)))
	for g, frame := range []wal.Sequence{4, 5, 1 << 40, 9} {
		must(t, s.CreateReplica(raftid.Group(g), 70, 1))
		s.VoidWALRecords(raftid.Group(g), frame)
	}
	must(t, s.appendAndSync(layoutRecord(5, 3), stateRecord{recordType: recordReplica, group: 3, replica: 70, life: replicaDeleted}))
	check := func() {
		t.Helper()
		read, _ := openState(t, mem.CrashClone(0, nil), boot2)
		got, want := read.table.wal, map[raftid.Group]wal.Sequence{1: 5, 2: 1 << 40}
		if got.layout != layoutRecord(5, 3).wal || !maps.Equal(got.voided, want) {
			t.Fatalf("WAL state = %+v, want the last layout and void frames %v", got, want)
		}
	}
	check()
	s.mu.Lock()
	s.rewrite()
	s.mu.Unlock()
	if live := s.table.live + s.table.wal.size(); live != s.end {
		t.Errorf("live size %d, rewritten size %d", live, s.end)
	}
	check()
	must(t, s.Close())
	check()
}

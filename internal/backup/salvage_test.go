package backup

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A restore with SkipCorrupt starts, has the newest run of intact segments, and lists the rest.
func TestRestoreSkipsCorruptSegments(t *testing.T) {
	n, intact := startFilledNode(t), memfs.New()
	n.produce("orders", 20)
	n.commit("orders", 40)
	n.backUp(intact)
	m, err := directory{intact, backupDir}.readManifest()
	noError(t, err)
	log := m.Logs[slices.IndexFunc(m.Logs, func(l storedLog) bool { return l.String() == "orders/0" })]
	if len(log.Segments) != 3 {
		t.Fatalf("segments = %+v, want 3", log.Segments)
	}
	second, third := int64(log.Segments[1].Start.Offset), int64(log.Segments[2].Start.Offset)
	for _, c := range []struct {
		corrupt, missing []int
		start, end       int64
		skipped          []SkippedRecords
	}{
		{corrupt: []int{1}, start: third, end: 40, skipped: []SkippedRecords{{"orders", 0, 0, third}}},
		{corrupt: []int{2}, missing: []int{0}, start: second, end: third, skipped: []SkippedRecords{{"orders", 0, 0, second}, {"orders", 0, third, 40}}},
		{missing: []int{0, 1, 2}, skipped: []SkippedRecords{{"orders", 0, 0, 40}}},
	} {
		d, data := directory{intact.KillClone(), backupDir}, memfs.New()
		for _, i := range c.corrupt {
			path := d.file(segmentName(log.Group, log.Segments[i]))
			content, err := d.readWhole(path)
			noError(t, err)
			content[len(content)-1] ^= 1
			noError(t, d.write(path, content))
		}
		for _, i := range c.missing {
			noError(t, d.fs.Remove(d.file(segmentName(log.Group, log.Segments[i]))))
		}
		if _, err := restore(t, d.fs, data); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%+v: error without SkipCorrupt = %v, want ErrCorrupt", c, err)
		}
		r, err := Restore(t.Context(), RestoreOptions{
			BackupFS: d.fs, Dir: backupDir, FS: data, Data: dataDir, SkipCorrupt: true, Random: rand.Reader, Progress: &Progress{},
		})
		if err != nil || !slices.Equal(r.Skipped, c.skipped) {
			t.Fatalf("%+v: skipped %+v, %v", c, r.Skipped, err)
		}
		restored := startNode(t, data)
		p, _ := restored.Node().Partition(log.TopicID, 0)
		if s := p.Status(); int64(s.LogStart) != c.start || int64(s.HighWatermark) != c.end || restored.committed() != c.end {
			t.Errorf("%+v: offsets %d to %d, committed %d", c, s.LogStart, s.HighWatermark, restored.committed())
		}
	}
}

func TestDryRunRejectsUsedDataDirectory(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	o := RestoreOptions{BackupFS: disk, Dir: backupDir, FS: n.fs, Data: dataDir, DryRun: true, Progress: &Progress{}}
	if _, err := Restore(t.Context(), o); err == nil {
		t.Error("a dry run accepts the data directory of a broker")
	}
	o.FS = memfs.New()
	if _, err := Restore(t.Context(), o); err != nil || len(names(t, o.FS, dataDir)) > 0 {
		t.Errorf("dry run: error = %v, files = %v, want neither", err, names(t, o.FS, dataDir))
	}
}

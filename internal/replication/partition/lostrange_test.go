package partition

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// proposeLostRange stands in for the commands that give up records.
func (sm *stateMachine) proposeLostRange(lost lostrange.Range) {
	sm.stageCommand(lostRangeCommand{lost})
	sm.proposeStaged()
}

func (n *clusterNode) setLostRange(lost lostrange.Range) {
	n.p.loop.Post(func(time.Time) { n.p.sm.proposeLostRange(lost) })
	n.c.Run()
}

// openAfterLoss returns a partition with the offsets from logStart to 20, and a lost range.
func openAfterLoss(t *testing.T, fs *memfs.FS, logStart batch.Offset, lost lostrange.Range) *stack {
	s := openStack(t, fs, 1)
	s.fill(7, 0, 20)
	_, err := s.partition.DeleteRecords(t.Context(), logStart)
	must(t, err)

	s.do(func(time.Time) { s.partition.sm.proposeLostRange(lost) })
	s.settle()
	return s
}

func TestDeleteRecordsNarrowsTheLostRange(t *testing.T) {
	for _, c := range []struct {
		logStart, before batch.Offset
		want             lostrange.Range
	}{
		// The loss has raised the log start offset.
		{logStart: 10, before: 4, want: lostrange.Of(4, 10)},
		{logStart: 10, before: 7, want: lostrange.Of(7, 10)},
		{logStart: 10, before: 10},
		{logStart: 10, before: 12},
		// The loss has left an offset gap.
		{logStart: 1, before: 3, want: lostrange.Of(4, 10)},
		{logStart: 1, before: 7, want: lostrange.Of(7, 10)},
		{logStart: 1, before: 12},
	} {
		fs := memfs.New()
		s := openAfterLoss(t, fs, c.logStart, lostrange.Of(4, 10))
		wantStart := max(c.logStart, c.before)
		if start, err := s.partition.DeleteRecords(t.Context(), c.before); start != wantStart || err != nil {
			t.Fatalf("%+v: DeleteRecords = %d, %v, want %d", c, start, err, wantStart)
		}

		restarted := openStack(t, fs.KillClone(), 1)
		for _, s := range []*stack{s, restarted} {
			if status := s.partition.Status(); status.Lost != c.want || status.LogStart != wantStart {
				t.Errorf("%+v: the log starts at %d with the lost range %v", c, status.LogStart, status.Lost)
			}
			s.close()
		}
	}
}

// A loss can leave an empty first segment, which retention takes for expired.
func TestRetentionEndsTheLostRangeOnlyIfItDeletesRecords(t *testing.T) {
	s := openAfterLoss(t, memfs.New(), 10, lostrange.Of(4, 10))
	defer s.close()
	expire := func(before batch.Offset) lostrange.Range {
		s.do(func(time.Time) { s.partition.sm.proposeLogStart(before, reasonTime) })
		s.settle()
		return s.partition.Status().Lost
	}

	if lost := expire(10); lost != lostrange.Of(4, 10) {
		t.Errorf("lost range = %v after retention has deleted nothing, want 4 to 9", lost)
	}
	if lost := expire(11); !lost.Empty() {
		t.Errorf("lost range = %v after retention has passed it, want none", lost)
	}
}

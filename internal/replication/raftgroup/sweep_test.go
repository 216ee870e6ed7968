package raftgroup_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A deletion of a long log would otherwise hold a worker and the log's locks for minutes.
func TestManySegmentsAreDeletedInSeveralJobs(t *testing.T) {
	c := newCluster(t, 1, smallSegments)
	l := c.leader()
	for i := range 40 {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 1000)))
	}
	l.loop.LimitDrops(c.SegmentBytes)

	count := func() int { return len(l.Log.Segments().Segments()) }
	before := count()
	left, most := before, 0
	l.OtherWork = func() bool { // before each turn's jobs
		most = max(most, left-count())
		left = count()
		return false
	}
	l.deleteBefore(39)

	if before < 10 || count() != 1 || most != 2 {
		t.Errorf("%d of %d segments are left, and one job deleted %d; want 1 left, and 2 per job", count(), before, most)
	}
}

package partition

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.

// A batch is fresh for at least half of the freshness period and less than all of it, and never
// after a restart.
func TestFreshCoversOnlyRecentWrites(t *testing.T) {
	disk, random := memfs.New(), rand.New(rand.NewPCG(1, 2))
	s := openStack(t, disk, 1)
	var stored []time.Time
	store := func() {
		must(t, s.produce(batchOf(-1, -1, -1, 1, []byte("payment"))).Err)
		stored = append(stored, s.clock.Now())
	}
	for range 200 {
		if s.clock.Advance(time.Duration(random.IntN(25)) * time.Second); random.IntN(2) == 0 {
			store()
		}
		for offset, at := range stored {
			ranges, age := s.partition.Fresh(batch.Offset(offset), 1<<20), s.clock.Now().Sub(at)
			if fresh := len(ranges) > 0; fresh && age >= seglog.FreshFor || !fresh && age <= seglog.FreshFor/2 {
				t.Fatalf("offset %d after %v: fresh = %v", offset, age, fresh)
			}
		}
	}
	store()
	s.close()
	s = openStack(t, disk, 1)
	defer s.close()
	store()
	last := batch.Offset(len(stored) - 1)
	if before, after := s.partition.Fresh(last-1, 1<<20), s.partition.Fresh(last, 1<<20); len(before) != 0 || len(after) != 1 {
		t.Errorf("%d ranges from before the restart and %d from after it, want 0 and 1", len(before), len(after))
	}
}

// A fetch must see a batch that ends the log with a gap. Once another follows, both are sent
// unread.
func TestBatchWithGapsIsNotFreshAtTheLogEnd(t *testing.T) {
	withAndWithoutKeys(t, func(t *testing.T, _ *cluster, l *clusterNode) {
		for _, x := range []struct {
			batch []byte
			fresh bool
		}{
			{mirroredBatch(0, 0, "a=1"), true},
			{mirroredBatch(1, 3, "b=1"), false},
			{mirroredBatch(4, 4, "c=1"), true},
			{batch.NewFiller(5, 9), false},
		} {
			must(t, l.produceMirrored(x.batch).Err)
			all, stable := l.p.Fresh(0, 1<<20) != nil, l.p.FreshStable(0, 1<<20) != nil
			if all != x.fresh || stable != x.fresh {
				t.Errorf("up to offset %d: fresh = %v, and %v for read_committed, want %v",
					l.p.Status().HighWatermark, all, stable, x.fresh)
			}
		}
	})
}

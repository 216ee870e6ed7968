package partition

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// "x/a=1" also has the header id=x.

// inEpoch returns the first batch of producer 7 in an epoch, with the records of recordsOf.
func inEpoch(epoch batch.Epoch, records string) []byte {
	return batchOf(7, epoch, 0, int32(len(strings.Fields(records))), recordsOf(7, 0, records)[batch.HeaderSize:])
}

func (c *cluster) wantResends(want int64) {
	c.T.Helper()
	c.Run()
	var got int64
	for _, n := range c.nodes {
		got += n.resends.Load()
	}
	if got != want {
		c.T.Fatalf("the nodes have counted %d resends, want %d", got, want)
	}
}

func TestNewEpochWithStoredRecordsIsStoredAndCounted(t *testing.T) {
	for records, want := range map[string]int64{"a=1 b=1": 1, "b=1 c=1": 1, "d=1 e=1": 1, "e=1 d=1": 0, "a=2": 0} {
		for name, change := range leaderChanges() {
			t.Run(records+"/"+name, func(t *testing.T) {
				c, l := rejectingCluster(t)
				l.stored(recordsOf(7, 0, "a=1 b=1"))
				l.stored(recordsOf(8, 0, "e=1"))
				l.stored(gzipped(t, recordsOf(7, 2, "c=1 d=1")))

				l = change(c, l)
				wantReuse(t, l.produce(inEpoch(1, records)), 5, NotReused)
				wantReuse(t, l.produce(inEpoch(1, records)), 5, NotReused)
				c.wantResends(want)

				change(c, l)
				c.wantResends(want)
			})
		}
	}
}

// The idempotency keys drop the stored records, so there is nothing to report.
func TestNewEpochWithKnownKeysIsNotCounted(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.By = keyrules.ByHeader })
	wantAck(t, l.produce(inEpoch(0, "a/=1 b/=1")), 0, 0)
	wantAck(t, l.produce(inEpoch(1, "b/=1 c/=1")), 2, 1)
	wantAck(t, l.produce(inEpoch(2, "c/=1")), 3, 1)
	wantAck(t, l.produce(inEpoch(3, "d/=1")), 4, 0)
	c.wantResends(0)
}

func TestSlowResendCheckDelaysNoBatch(t *testing.T) {
	c, l := rejectingCluster(t)
	l.keyJobsHeld[keydedup.JobResend] = true
	for epoch := range batch.Epoch(3) {
		wantReuse(t, l.produce(inEpoch(epoch, "a=1")), batch.Offset(epoch), NotReused)
		wantReuse(t, l.produce(inEpoch(epoch, "a=1")), batch.Offset(epoch), NotReused)
	}
	c.wantResends(0)

	l.keyJobsHeld[keydedup.JobResend] = false
	c.wantResends(2)
}

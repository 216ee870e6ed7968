//go:build integration

package offline_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// lostRange returns what a partition must remember of a loss after which its log ends at end.
func (loss namedLoss) lostRange(end batch.Offset) (lost lostrange.Range) {
	for _, r := range loss.records {
		lost = lost.Hull(lostrange.Of(r.First, r.Next).Below(end))
	}
	return lost
}

func (l *ledger) wantLostRange(what string, id int32, want lostrange.Range) {
	l.T.Helper()
	nodetest.Eventually(l.T, what+": a leader", func() bool { return l.leads(id) })
	if p, _ := l.Node(id).Partition(l.topic.ID, 0); p.Status().Lost != want {
		l.T.Errorf("%s: node %d has the lost range %v, want %v", what, id, p.Status().Lost, want)
	}
}

// The range outlasts the segment with its entry, and the log start entry that a restore appends.
func TestLostRangeSurvivesAnotherLossAndARestore(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 1)
		defer l.StopAll()
		lose := func(offset int) {
			l.Stop(1)
			inRecords(offset)(t, l.Disk(1))
			_, err := l.acceptLoss(l.Disk(1), 0)
			nodetest.MustSucceed(t, err)
			nodetest.MustSucceed(t, l.Start(1))
		}

		l.wantLostRange("no loss", 1, lostrange.Range{})

		lose(31)
		l.wantLostRange("first loss", 1, lostrange.Of(ledgerStart, 32))
		for offset := batch.Offset(ledgerEnd); offset < 2*ledgerEnd; offset++ {
			nodetest.MustSucceed(t, l.send(l.Node(1), offset, -1).Err)
		}
		nodetest.Advance(time.Second)

		lose(90)
		l.wantLostRange("second loss", 1, lostrange.Of(ledgerStart, 91))

		backup := memfs.New()
		nodetest.MustSucceed(t, l.backUp(backup))
		l.StopAll()
		l.restore(backup, "restore")
		l.wantLostRange("restore", 1, lostrange.Of(ledgerStart, 91))
	})
}

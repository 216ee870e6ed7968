//go:build integration

package backup

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestAcceptLossKeepsOrNamesEveryCommittedRecord(t *testing.T) {
	h := newHistory(t)
	h.forEachCorruption(h.disk, h.dir, func(t *testing.T, disk *memfs.FS, provable bool) {
		plan, err := acceptLoss(t, disk, "orders", 0)
		noError(t, err)

		loss := plan.Partition.Loss
		if provable && len(loss.Undecided()) > 0 {
			t.Errorf("undecided = %+v, although every marker is proven", loss.Undecided())
		}
		h.wantOnlyNamedLoss(t, disk, loss.Kept(), loss.Undecided())
	})
}

func TestSkipCorruptKeepsOrNamesEveryCommittedRecord(t *testing.T) {
	h := newHistory(t)
	h.forEachCorruption(h.backup, backupDir+"/files", func(t *testing.T, backup *memfs.FS, provable bool) {
		plan := restoreSkipping(t, backup, nil)
		if provable && len(plan.Undecided) > 0 {
			t.Errorf("undecided = %+v, although every marker is proven", plan.Undecided)
		}

		kept := offlinelog.OffsetRange{First: 0, Next: batch.Offset(plan.Skipped[0].From)}
		if kept.Len() == 0 {
			kept = offlinelog.OffsetRange{First: batch.Offset(plan.Skipped[0].To), Next: batch.Offset(len(h.batches))}
		}
		var undecided []offlinelog.Transaction
		for _, u := range plan.Undecided {
			offsets := offlinelog.OffsetRange{First: batch.Offset(u.From), Next: batch.Offset(u.To)}
			undecided = append(undecided, offlinelog.Transaction{Producer: batch.ProducerID(u.ProducerID), Offsets: offsets})
		}

		disk := memfs.New()
		restoreSkipping(t, backup, disk)
		h.wantOnlyNamedLoss(t, disk, kept, undecided)
	})
}

// The repair moves the proof of a marker into a quarantine file before it appends the marker.
func TestInterruptedAcceptLossRestoresEachMarkerOnce(t *testing.T) {
	h := newHistory(t)
	disk := corruptCopy(t, h.disk, h.dir, h.commit.data, flipOutcome)
	recording, crashed := crashes(disk)
	plan, err := acceptLoss(t, recording, "orders", 0)
	noError(t, err)
	kept := plan.Partition.Loss.Kept()
	markers := h.wantOnlyNamedLoss(t, disk, kept, nil)

	repeated := 0
	for i, disk := range *crashed {
		// Without the loss file, the repair has not begun or is complete.
		if i%2 == 1 || !slices.Contains(names(t, disk, h.dir), "loss") {
			continue
		}
		repeated++
		t.Run(fmt.Sprint("crash ", i), func(t *testing.T) {
			again, err := acceptLoss(t, disk, "orders", 0)
			if loss := again.Partition.Loss; err != nil || loss.Kept() != kept || len(loss.Undecided()) > 0 {
				t.Fatalf("loss = %+v, %v, want to keep all of %v", loss, err, kept)
			}
			if got := h.wantOnlyNamedLoss(t, disk, kept, nil); got != markers {
				t.Errorf("the log has %d markers, want %d", got, markers)
			}
		})
	}
	if repeated < 20 {
		t.Errorf("only %d of %d crashes interrupted the repair", repeated, len(*crashed))
	}
}

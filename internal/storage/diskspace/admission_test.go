package diskspace

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// The reserve is 4 MiB and the floor 2.5 MiB. Concurrent writes share what exceeds half the floor.
func TestGatedWritesLeavePartOfReleasedReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.fill(t, 0)
		f.ReportFull(syscall.ENOSPC)
		synctest.Wait()
		const spare = 4<<20 - 5<<20/4
		if f.BeginWrite(spare+1) || !f.BeginWrite(spare) || f.BeginWrite(1) {
			t.Fatalf("want exactly %d bytes to pass", spare)
		}
		f.EndWrite(spare)
		if !f.BeginWrite(spare) {
			t.Error("a write that took no space still counts")
		}
	})
}

// The low-water mark is 10 MiB. Spending what lies above it takes effect before the next check.
func TestSpendReachesMarkBetweenChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.fill(t, 12<<20)
		advance(time.Second)
		if f.Spend(2<<20) || !f.Spend(1) || !f.Full() {
			t.Fatal("want a full disk after exactly 2 MiB")
		}
		advance(time.Second)
		if f.Spend(1) {
			t.Error("bytes that were never written still count")
		}
	})
}

// The low-water mark is 10 MiB. Optional files leave as much above it as they take.
func TestSpareNeverReachesMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.fill(t, 16<<20)
		advance(time.Second)
		if f.Spare(3<<20+1) || !f.Spare(3<<20) {
			t.Fatal("want exactly half of 6 MiB to be spare")
		}
		if f.Spare(2<<20) || f.Full() {
			t.Error("want neither 2 MiB of the remaining 3 MiB to be spare, nor a full disk")
		}
		f.fill(t, 1<<20)
		advance(time.Second)
		if f.Spare(1) {
			t.Error("a full disk has spare bytes")
		}
	})
}

// The low-water mark is 10 MiB.
func TestSpendAboveCountsOnlyWhatFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.fill(t, 16<<20)
		advance(time.Second)

		if f.SpendAbove(7<<20, 2<<20) || f.Full() {
			t.Fatal("want 7 MiB of 6 MiB to be rejected, without a full disk")
		}
		if !f.SpendAbove(4<<20, 2<<20) || f.SpendAbove(1, 2<<20) {
			t.Error("want exactly 4 MiB of 6 MiB to be spent while 2 MiB are kept")
		}
	})
}

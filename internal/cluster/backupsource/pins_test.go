package backupsource

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// pinUpTo10 pins the empty prefix of a partition for a backup run that ends with entry 10.
func pinUpTo10(pins *pinSet, index int32) {
	store := prefix.New(prefix.Config{FS: memfs.New(), Dir: "/"})
	pins.add(adminapi.LogID{Partition: index}, store, true).end.Store(10)
}

func renews(pins *pinSet, index int32, entry uint64) bool {
	return pins.renew(adminapi.ReadLogArguments{LogID: adminapi.LogID{Partition: index}, From: entry}) != nil
}

func TestOnlyItsOwnBackupRunKeepsAPin(t *testing.T) {
	for entry, kept := range map[uint64]bool{10: true, 11: false} {
		synctest.Test(t, func(t *testing.T) {
			var pins pinSet
			pinUpTo10(&pins, 0)
			for range 4 {
				time.Sleep(pinTimeout / 3)
				renews(&pins, 0, entry)
			}

			if got := renews(&pins, 0, 1); got != kept {
				t.Errorf("after reads of entry %d: pinned = %t, want %t", entry, got, kept)
			}
		})
	}
}

func TestLeastRecentlyUsedPinEndsAtTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pins pinSet
		for index := range int32(pinsMax) {
			pinUpTo10(&pins, index)
		}
		renews(&pins, 0, 1)

		pinUpTo10(&pins, 5) // replaces only its own
		pinUpTo10(&pins, pinsMax)
		for index := range int32(pinsMax + 1) {
			if got := renews(&pins, index, 1); got != (index != 1) {
				t.Errorf("partition %d: pinned = %t", index, got)
			}
		}
	})
}

package backup

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A backup's pin keeps the replaced files while the tombstones of their keys expire.
func TestAcceptLossOfManifestKeepsKeysDeleted(t *testing.T) {
	n := startCompactedNode(t)
	_, c := n.orders()
	pin := c.Log.Prefix().Pin()
	for i := range 10 {
		n.send(fmt.Sprint("a", i), nil)
	}
	n.put("b", 2)
	n.compact(smallFiles)
	n.dropTombstones()

	want, _ := n.table()
	manifest := n.groupDir("orders", 0) + "/" + prefix.ManifestName
	n.stop()
	pin.Release()

	for _, missing := range []bool{false, true} {
		disk := n.fs.KillClone()
		if flipBit(t, disk, manifest, -1); missing {
			noError(t, disk.Remove(manifest))
		}

		plan, err := acceptLoss(t, disk, "orders", 0)
		if err != nil || plan.Partition.OlderValues != missing {
			t.Errorf("manifest missing: %t; older values: %t, error %v", missing, plan.Partition.OlderValues, err)
		}
		wantTable(t, startNode(t, disk, manualCleaning), want)
	}
}

// hasOlderValue reports whether a table has a value that is not the newest of its key.
func hasOlderValue(table, newest map[string]string) bool {
	older := maps.Clone(table)
	maps.DeleteFunc(older, func(key, value string) bool { return newest[key] == value })
	return len(older) > 0
}

// Each file of a compacted partition, and of its backup, is corrupted in turn.
func TestPlansSayWhetherDeletedKeysComeBack(t *testing.T) {
	n, backup := startCompactedNode(t), memfs.New()
	for i := range 20 { // every segment gets a tombstone
		n.send(fmt.Sprint("a", i), nil)
		n.put(fmt.Sprint("b", i, "-"), 1)
	}
	n.backUp(backup)
	newest, _ := n.table()
	dir := n.groupDir("orders", 0)
	n.stop()

	revivals := map[string]int{}
	check := func(command, file string, announced bool, disk *memfs.FS) {
		table, _ := startNode(t, disk, manualCleaning).table()
		if hasOlderValue(table, newest) {
			revivals[command]++
		}
		if hasOlderValue(table, newest) && !announced || announced && strings.HasSuffix(file, ".prefix") {
			t.Errorf("%s with a corrupt %s: announced: %t, table %v", command, file, announced, table)
		}
	}

	for _, name := range names(t, n.fs, dir) {
		if !strings.HasSuffix(name, ".log") && !strings.HasSuffix(name, ".prefix") {
			continue
		}
		disk := n.fs.KillClone()
		flipBit(t, disk, dir+"/"+name, 100)
		plan, err := acceptLoss(t, disk, "orders", 0)
		noError(t, err)
		check("accept-loss", name, plan.Partition.OlderValues, disk)
	}

	for _, name := range names(t, backup, backupDir+"/files") {
		if strings.HasSuffix(name, ".metadata") {
			continue
		}
		corrupt, disk := backup.KillClone(), memfs.New()
		flipBit(t, corrupt, backupDir+"/files/"+name, -1)
		r := restoreSkipping(t, corrupt, disk)
		check("restore", name, len(r.OlderValues) > 0, disk)
	}

	if len(revivals) != 2 {
		t.Errorf("revivals = %v, want some for both commands", revivals)
	}
}

func TestLossBeforeFirstCompactionAnnouncesOlderValues(t *testing.T) {
	for policy, want := range map[string]bool{"compact": true, "delete": false} {
		n := startNode(t, memfs.New(), manualCleaning)
		_, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, "orders")
		noError(t, err)
		n.send("key", []byte("older value"))
		n.send("key", []byte("newer value"))
		dir := n.groupDir("orders", 0)
		n.stop()

		disk := corruptCopy(t, n.fs, dir, []byte("newer value"), func(b []byte) { clear(b) })
		if plan, err := acceptLoss(t, disk, "orders", 0); err != nil || plan.Partition.OlderValues != want {
			t.Errorf("cleanup.policy=%s: older values: %t, error %v", policy, plan.Partition.OlderValues, err)
		}
	}
}

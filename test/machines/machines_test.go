//go:build soak && linux

package machines_test

import (
	"fmt"
	"testing"
	"time"
)

// A cluster that was deployed as the manual says keeps accepting writes while any one machine has
// no power. Its services return by themselves, also after all machines have lost power at once, and
// no acknowledged record is lost or duplicated.
func TestPowerCuts(t *testing.T) {
	o := newOperator(t)
	a := newMachine(t, "a", 11, -clockStep)
	b := newMachine(t, "b", 12, 0)
	c := newMachine(t, "c", 13, clockStep)
	machines := []*machine{a, b, c}
	step := func(text string) { t.Log(time.Now().Format(time.TimeOnly), text) }

	step("installing the package")
	powerOn(machines...)
	version := o.run("oncemq version")
	onEach(t, machines, func(t *testing.T, m *machine) { installPackage(t, m, o.deb, version) })

	step("creating the cluster")
	createCluster(t, o, machines)
	id := o.awaitHealth()
	onEach(t, machines, func(t *testing.T, m *machine) { checkRememberedID(t, m, id) })
	moveData(t, c)
	o.awaitHealth()

	step("starting the copier, the relay and the load")
	o.run("oncemq topic create cuts --partitions 1 --idempotency-keys")
	services := []*service{startCopier(t, o, a), startRelay(t, o, b)}
	loads := []*load{startLoad(t, o, "verify", ""), startLoad(t, o, "verify-keys", "--idempotency-keys")}
	awaitProgress := func() {
		for _, l := range loads {
			l.awaitProgress(t)
		}
	}
	for _, m := range machines {
		m.run("sync") // the configuration, which an operator writes long before a power cut
	}

	for i, victims := range [][]*machine{{a}, {b}, {c}, machines} {
		step(fmt.Sprint("cutting the power of ", victims))
		awaitProgress()
		for _, s := range services {
			s.submitMore()
		}
		bootIDs := cutPower(t, o, victims, i+1)
		if len(victims) == 1 {
			awaitProgress()
		}

		powerOn(victims...)
		onEach(t, victims, func(t *testing.T, m *machine) {
			checkPowerWasLost(t, m, bootIDs[m.name])
			checkBroker(t, m)
		})
		o.awaitHealth()
		for _, s := range services {
			s.check(t, o)
		}
	}

	step("killing a broker")
	killBroker(t, a)
	o.awaitHealth()
	awaitProgress()

	step("checking the records")
	for _, l := range loads {
		l.finish(t)
	}
	if got := o.run("oncemq consume cuts -e"); got != "1\n2\n3\n4" {
		t.Errorf("the records that were acknowledged just before the cuts are %q, want 1 to 4", got)
	}
	for _, m := range machines {
		t.Logf("the disks of %s have lost %d and %d cached blocks", m, m.disks[0].lostBlocks.Load(), m.disks[1].lostBlocks.Load())
	}

	step("removing the package")
	onEach(t, machines, removePackage)
}

// cutPower cuts the power of machines just after two writes: an unsynced one to each machine's
// control file, which must be lost, and a record with the number of the cut, which must not. It
// returns the machines' last boot IDs by name.
func cutPower(t *testing.T, o *operator, machines []*machine, number int) map[string]string {
	t.Helper()
	bootIDs := map[string]string{}
	for _, m := range machines {
		bootIDs[m.name] = m.run("cat /proc/sys/kernel/random/boot_id")
	}

	// The second write replaces the first in place, so a commit of the journal does not save it.
	const overwrite = "echo synced >control; sync control .; echo cached 1<>control"
	onEach(t, machines, func(t *testing.T, m *machine) {
		written := m.run(fmt.Sprintf("cd %s; sudo sh -ec '%s'; cat control", controlDir(m), overwrite))
		wantContains(t, "the control file", written, "cached")
	})

	// The load pauses between its batches, during which any sync could hide a missing one.
	await(t, "the last acknowledgment", func() error {
		_, err := o.try(fmt.Sprintf("echo %d | oncemq produce cuts --idempotency-run cut-%[1]d", number))
		return err
	})
	powerOff(machines...)
	return bootIDs
}

// controlDir returns a directory on the disk that the broker does not use. A checkpoint of the WAL
// syncs the broker's whole file system, and could save the control write.
func controlDir(m *machine) string {
	if m.dataDir == movedDataDir {
		return "/var"
	}
	return "/srv"
}

// checkPowerWasLost checks that a machine has booted again, and has kept only the synced write.
func checkPowerWasLost(t *testing.T, m *machine, oldBootID string) {
	t.Helper()
	if id := m.run("cat /proc/sys/kernel/random/boot_id"); id == oldBootID {
		t.Fatalf("%s still has the boot ID %s", m, id)
	}
	if got := m.run("cat " + controlDir(m) + "/control"); got != "synced" {
		t.Fatalf("the control file of %s has %q, want only the synced write", m, got)
	}
}

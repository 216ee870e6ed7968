//go:build integration && linux

package main

import (
	"os"
	"testing"
)

// Only `make soak-filesystems` builds with the bug, so a change of the code would go unnoticed.
func TestPlantedBugStillApplies(t *testing.T) {
	t.Chdir("../../..")
	if _, err := skippedSync.WriteOverlay(t.TempDir()); err != nil {
		t.Fatal(err)
	}
}

// A disk whose directory is not on its loop device must never be filled. An ordinary file stands in
// for the device.
func TestBallastNeedsTheLoopDevice(t *testing.T) {
	loop, err := os.CreateTemp(t.TempDir(), "loop")
	if err != nil {
		t.Fatal(err)
	}
	defer loop.Close()

	d := &disk{dir: t.TempDir(), loop: loop}
	want := d.path(ballastDir) + " is not on " + loop.Name()
	if _, err := d.makeBallastDir(); err == nil || err.Error() != want {
		t.Fatalf("error = %v, want %q", err, want)
	}
}

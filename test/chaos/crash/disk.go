package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

const (
	// diskVariable passes the mount point to the re-executed test. The broker inherits it and would
	// reject a name that starts with ONCEMQ_.
	diskVariable = "CHAOS_CRASH_DISK"
	// maxFullTime limits how long the disk stays full, and maxFreeTime the time in between.
	maxFullTime, maxFreeTime = 300 * time.Millisecond, 700 * time.Millisecond
)

// disk is a small file system private to this test.
type disk struct {
	c      *chaosTest
	dir    string
	rng    *rand.Rand
	filled int // times that the disk was filled
}

func newDisk(c *chaosTest) *disk {
	return &disk{c: c, dir: os.Getenv(diskVariable), rng: rand.New(rand.NewPCG(c.cfg.seed, 5))}
}

func (d *disk) data() string { return filepath.Join(d.dir, "data") }

// fillRepeatedly fills the disk and frees it again until stop is closed.
func (d *disk) fillRepeatedly(ctx context.Context, stop <-chan struct{}) {
	name := filepath.Join(d.dir, "ballast")
	for pause(ctx, stop, d.rng, maxFreeTime) {
		if err := smalldisk.Fill(name, 0); err != nil {
			d.c.Violate("fill the disk: %v", err)
			return
		}
		d.filled++
		pause(ctx, stop, d.rng, maxFullTime)
		if err := os.Remove(name); err != nil {
			d.c.Violate("free disk space: %v", err)
			return
		}
	}
}

// mountPrivateDisk re-executes this program in a private mount namespace and returns its outcome.
// In the child it mounts the disk and returns inner = true.
func mountPrivateDisk(ctx context.Context, cfg config) (inner bool, err error) {
	unable := func(err error) error { return runner.Exit(2, fmt.Errorf("--disk: %w", err)) }
	if dir := os.Getenv(diskVariable); dir != "" {
		if err := smalldisk.Mount(dir, cfg.disk); err != nil {
			return false, unable(err)
		}
		return true, nil
	}
	dir, err := os.MkdirTemp("", "oncemq-disk-")
	if err != nil {
		return false, unable(fmt.Errorf("create mount point: %w", err))
	}
	status, err := smalldisk.Reexec(ctx, os.Args[1:], diskVariable+"="+dir)
	if err = errors.Join(err, os.Remove(dir)); err != nil {
		return false, unable(err)
	}
	return false, runner.Exit(status, nil)
}

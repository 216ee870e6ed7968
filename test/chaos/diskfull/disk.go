package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

// disk is the small file system.
type disk struct {
	dir     string
	mounted bool
	ballast string // path of a file that does not belong to the broker
}

// runMounted re-executes this command in a private mount namespace.
func runMounted(ctx context.Context, cfg config) error {
	status, err := smalldisk.Reexec(ctx, append(os.Args[1:], "--in-namespace", fmt.Sprintf("--seed=%d", cfg.seed)))
	if err != nil {
		return fmt.Errorf("FAILED: cannot mount a small file system; create one and pass a directory on it with --dir: %w", err)
	}
	return runner.Exit(status, nil)
}

func openDisk(cfg config, work string) (disk, error) {
	if cfg.dir != "" {
		return disk{dir: cfg.dir, ballast: filepath.Join(cfg.dir, "ballast")}, checkSmall(cfg.dir)
	}
	dir := filepath.Join(work, "small")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return disk{}, fmt.Errorf("create mount point: %w", err)
	}
	return disk{dir: dir, mounted: true, ballast: filepath.Join(dir, "ballast")}, smalldisk.Mount(dir, cfg.sizeMiB)
}

// checkSmall keeps the test from filling a large disk that others may need.
func checkSmall(dir string) error {
	const most = 4 << 30
	_, total, err := vfs.OS().Space(dir)
	if err == nil && total > most {
		err = fmt.Errorf("the file system of %s has %s; the limit is %s", dir, mebibytes(total), mebibytes(most))
	}
	return err
}

func (d disk) space() (free, total int64, err error) { return vfs.OS().Space(d.dir) }

func (d disk) close() error {
	if !d.mounted {
		return nil
	}
	return smalldisk.Unmount(d.dir)
}

// fillWithBallast fills the file system completely and keeps taking any freed space for keepFull.
func (d disk) fillWithBallast(keepFull time.Duration) error {
	return smalldisk.Fill(d.ballast, keepFull)
}

func (d disk) removeBallast() error {
	if err := os.Remove(d.ballast); err != nil {
		return fmt.Errorf("remove ballast file: %w", err)
	}
	return nil
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

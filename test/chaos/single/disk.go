package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

const (
	// mountPointVariable passes the mount point to the re-executed program. The broker inherits it
	// and would reject a name that starts with ONCEMQ_.
	mountPointVariable = "CHAOS_SINGLE_DISK"
	// maxDiskBytes keeps the test from filling a large disk that others may need.
	maxDiskBytes = 4 << 30
)

// runInNamespace re-executes this program in a private mount namespace and returns its exit status.
func runInNamespace(ctx context.Context) (int, error) {
	dir, err := os.MkdirTemp("", "oncemq-disk-")
	if err != nil {
		return 0, cannotMount(err)
	}

	status, err := smalldisk.Reexec(ctx, os.Args[1:], mountPointVariable+"="+dir)
	if err = errors.Join(err, os.Remove(dir)); err != nil {
		return 0, cannotMount(err)
	}
	return status, nil
}

func cannotMount(err error) error {
	return fmt.Errorf("cannot mount a small file system; create one and pass a directory on it with --dir: %w", err)
}

// disk is the small file system.
type disk struct {
	dir     string
	ballast string // path of a file that does not belong to the broker
}

// useSmallDisk puts the broker's data on the small file system.
func (c *chaosTest) useSmallDisk() error {
	dir := c.cfg.dir
	if c.cfg.diskMiB > 0 {
		dir = os.Getenv(mountPointVariable)
		if err := smalldisk.Mount(dir, c.cfg.diskMiB); err != nil {
			return cannotMount(err)
		}
	}

	c.disk = &disk{dir: dir, ballast: filepath.Join(dir, "ballast")}
	_, total, err := c.disk.space()
	if err != nil {
		return err
	}
	if total > maxDiskBytes {
		return fmt.Errorf("the file system of %s has %s; the limit is %s", dir, mebibytes(total), mebibytes(maxDiskBytes))
	}
	return c.putDataIn(dir)
}

// putDataIn creates the data directory. After a failure it is copied to the working directory, because
// a tmpfs disappears with this process.
func (c *chaosTest) putDataIn(dir string) error {
	// A successful run removes its data directory, so that must be its own.
	c.data = filepath.Join(dir, "data")
	if err := os.Mkdir(c.data, 0o700); err != nil {
		return err
	}
	c.AtEnd(func(failure error) error {
		if failure != nil {
			return os.CopyFS(c.Path("node-1"), os.DirFS(c.data))
		}
		return os.RemoveAll(c.data)
	})
	return nil
}

func (d *disk) space() (free, total int64, err error) { return vfs.OS().Space(d.dir) }

// fillWithBallast fills the file system completely and keeps taking any freed space for keepFull.
func (d *disk) fillWithBallast(keepFull time.Duration) error {
	return smalldisk.Fill(d.ballast, keepFull)
}

func (d *disk) removeBallast() error {
	if err := os.Remove(d.ballast); err != nil {
		return fmt.Errorf("remove ballast file: %w", err)
	}
	return nil
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

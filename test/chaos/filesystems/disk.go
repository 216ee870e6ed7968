//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// diskBytes is the size of each image. XFS needs at least 300 MB.
const diskBytes, blockBytes = 512 << 20, 4096

// fileSystem is a type of file system.
type fileSystem struct {
	name    string
	options []string // of mkfs
	// cutPower makes a disk lose what it has not written yet, and fail all later writes.
	cutPower func(*disk) error
	// limitedInodes is set if the inodes can run out while bytes are free.
	limitedInodes bool
	// checksumsData is set if a flipped bit makes its page unreadable.
	checksumsData bool
}

// The options only keep the number of inodes small enough to use up quickly.
var fileSystems = map[string]fileSystem{
	"ext4":  {name: "ext4", options: []string{"-T", "default", "-N", "8192"}, cutPower: (*disk).shutDown, limitedInodes: true},
	"xfs":   {name: "xfs", options: []string{"-i", "maxpct=1"}, cutPower: (*disk).shutDown, limitedInodes: true},
	"btrfs": {name: "btrfs", cutPower: (*disk).failDevice, checksumsData: true},
}

// disk is a file system in an image file.
type disk struct {
	run   *chaos.Run
	kind  fileSystem
	image string
	dir   string // the mount point

	// These are open while the disk is mounted.
	loop, root, control *os.File
}

// newDisk creates an image with a file system, and mounts it on the new directory dir. The caller
// must call unmount, also after an error.
func newDisk(ctx context.Context, r *chaos.Run, kind fileSystem, dir string) (*disk, error) {
	d := &disk{run: r, kind: kind, image: dir + ".img", dir: dir}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return d, err
	}

	// mkfs gets the new file and never a device, so it cannot overwrite anything else.
	image, err := os.OpenFile(d.image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return d, err
	}
	if err := errors.Join(image.Truncate(diskBytes), image.Close()); err != nil {
		return d, err
	}
	if _, err := r.Output(ctx, slices.Concat([]string{"mkfs." + kind.name, "-q"}, kind.options, []string{d.image})...); err != nil {
		return d, err
	}

	if err := d.mount(); err != nil {
		return d, err
	}
	return d, d.createControl()
}

// mount mounts the image from a new loop device, so that no cache of an earlier mount remains.
func (d *disk) mount() (err error) {
	if d.loop, err = attachLoop(d.image); err != nil {
		return fmt.Errorf("attach %s to a loop device: %w", d.image, err)
	}
	if err := unix.Mount(d.loop.Name(), d.dir, d.kind.name, 0, ""); err != nil {
		return fmt.Errorf("mount %s: %w", d.image, err)
	}

	root, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	if err := checkMountedFrom(root, d.loop.Name()); err != nil {
		return errors.Join(err, root.Close())
	}
	d.root = root
	return nil
}

// unmount unmounts the disk if it is mounted, and releases its loop device.
func (d *disk) unmount() (err error) {
	if d.root != nil {
		_ = d.control.Close() // it fails after a power cut
		_ = d.root.Close()
		d.root = nil

		// The kernel closes the files of a killed process's asynchronous writes in the background.
		err = d.run.Retry(context.Background(), "the unmount of "+d.dir, func(context.Context) error { return unix.Unmount(d.dir, 0) })
	}
	if d.loop != nil {
		err = errors.Join(err, d.loop.Close())
		d.loop = nil
	}
	return err
}

// path returns the path of a file in the disk's root directory.
func (d *disk) path(name string) string { return filepath.Join(d.dir, name) }

// attachLoop returns a loop device for an image. The kernel detaches it once it is closed and not
// mounted, so it cannot become another program's device while it is open.
func attachLoop(name string) (*os.File, error) {
	image, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer image.Close()
	devices, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer devices.Close()

	config := unix.LoopConfig{Fd: uint32(image.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for attempt := 1; ; attempt++ {
		number, err := unix.IoctlRetInt(int(devices.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}

		// EBUSY means that another program has taken the device first.
		_ = loop.Close()
		if !errors.Is(err, unix.EBUSY) || attempt == 10 {
			return nil, err
		}
	}
}

// checkMountedFrom fails unless f is on a file system that was mounted from device. It reads the
// mount table, because the files of Btrfs do not have the number of their device.
func checkMountedFrom(f *os.File, device string) error {
	var stat unix.Statx_t
	if err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &stat); err != nil {
		return fmt.Errorf("find the mount of %s: %w", f.Name(), err)
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}

	// A line starts with the mount's ID, and ends with "- TYPE SOURCE OPTIONS".
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Fields(line)
		if stat.Mask&unix.STATX_MNT_ID != 0 && fields[0] == fmt.Sprint(stat.Mnt_id) && fields[len(fields)-2] == device {
			return nil
		}
	}
	return fmt.Errorf("%s is not on %s", f.Name(), device)
}

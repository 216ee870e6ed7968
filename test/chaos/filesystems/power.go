//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	// shutdownRequest is EXT4_IOC_SHUTDOWN and XFS_IOC_GOINGDOWN. With noLogFlush, the file system
	// writes neither its data nor its journal first.
	shutdownRequest, noLogFlush = 0x8004587d, 2

	bootIDPath = "/proc/sys/kernel/random/boot_id"

	// The control file proves that a power cut is one. It begins with syncedText, and unsyncedText
	// is written over that just before each cut. Its size stays the same, because a new size could
	// reach the journal without the data.
	controlFile, syncedText, unsyncedText = "control", "keep", "lose"
)

// cutPower makes the disk lose all writes that have not reached its device.
func (d *disk) cutPower() error {
	if _, err := d.control.WriteAt([]byte(unsyncedText), 0); err != nil {
		return err
	}
	return d.kind.cutPower(d)
}

// shutDown stops the file system with the shutdown ioctl.
func (d *disk) shutDown() error {
	// On any other file system the ioctl would destroy the machine's unsynced data.
	var root, loop unix.Stat_t
	if err := errors.Join(unix.Fstat(int(d.root.Fd()), &root), unix.Fstat(int(d.loop.Fd()), &loop)); err != nil {
		return err
	}
	if root.Dev != loop.Rdev {
		return fmt.Errorf("%s is not on %s", d.dir, d.loop.Name())
	}

	if err := unix.IoctlSetPointerInt(int(d.root.Fd()), shutdownRequest, noLogFlush); err != nil {
		return fmt.Errorf("shut down %s: %w", d.dir, err)
	}
	return nil
}

// failDevice shrinks the loop device to its first block, which Btrfs does not use, so that all
// further I/O fails. It stands in for the shutdown ioctl, which Btrfs lacks in Linux 6.18.
func (d *disk) failDevice() error {
	status := unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR, Sizelimit: blockBytes}
	if err := unix.IoctlLoopSetStatus64(int(d.loop.Fd()), &status); err != nil {
		return fmt.Errorf("shrink %s: %w", d.loop.Name(), err)
	}
	return nil
}

// restorePower mounts the disk again after cutPower. It fails unless the control write was lost.
func (d *disk) restorePower() (err error) {
	if err := d.unmount(); err != nil {
		return err
	}
	if err := d.mount(); err != nil {
		return err
	}

	if d.control, err = os.OpenFile(d.path(controlFile), os.O_RDWR, 0); err != nil {
		return err
	}
	text := make([]byte, len(syncedText))
	_, err = io.ReadFull(d.control, text)
	if err == nil && string(text) != syncedText {
		return fmt.Errorf("after the power cut, %s has %q, want %q", d.control.Name(), text, syncedText)
	}
	return err
}

func (d *disk) createControl() (err error) {
	if d.control, err = os.Create(d.path(controlFile)); err != nil {
		return err
	}

	// Without this flag, Btrfs could not overwrite the file while the disk is full.
	if d.kind.name == "btrfs" {
		const noCopyOnWrite = 0x00800000 // FS_NOCOW_FL
		if err := unix.IoctlSetPointerInt(int(d.control.Fd()), unix.FS_IOC_SETFLAGS, noCopyOnWrite); err != nil {
			return fmt.Errorf("turn off copy-on-write for %s: %w", d.control.Name(), err)
		}
	}

	// Btrfs keeps a file of less than a block in its metadata, where that flag has no effect.
	block := make([]byte, blockBytes)
	copy(block, syncedText)
	_, err = d.control.Write(block)
	return errors.Join(err, d.control.Sync(), d.root.Sync())
}

// replaceBootID mounts a new file over the boot ID in this mount namespace, so that it can be
// written. A running node has read its own.
func replaceBootID(file string) error {
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		return err
	}
	if err := unix.Mount(file, bootIDPath, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("replace the boot ID: %w", err)
	}
	return chaos.WriteBootID(bootIDPath)
}

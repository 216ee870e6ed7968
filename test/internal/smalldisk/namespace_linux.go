package smalldisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// stopTimeout limits the time that the child may take to exit after ctx is done.
const stopTimeout = 30 * time.Second

// Reexec runs this program again in new user and mount namespaces, with args and the additional
// environment env (NAME=VALUE), and returns its exit status. The child gets SIGTERM when ctx is
// done. An error means that it did not start.
func Reexec(ctx context.Context, args []string, env ...string) (status int, err error) {
	status, err = reexec(ctx, args, env, &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	})
	if err != nil {
		return 0, fmt.Errorf("create namespaces (needs root, or sysctl kernel.unprivileged_userns_clone and user.max_user_namespaces): %w", err)
	}
	return status, nil
}

// ReexecAsRoot is Reexec for a program that mounts block devices, which a user namespace does not
// allow. The child's mounts are private. It is the first process of a PID namespace and is killed
// with its parent, so no process survives that could keep those mounts.
func ReexecAsRoot(ctx context.Context, args []string, env ...string) (status int, err error) {
	status, err = reexec(ctx, args, env, &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // unlike Cloneflags, this also makes all mounts private
		Pdeathsig:    syscall.SIGKILL,
	})
	if err != nil {
		return 0, fmt.Errorf("create namespaces (needs root): %w", err)
	}
	return status, nil
}

func reexec(ctx context.Context, args, env []string, namespaces *syscall.SysProcAttr) (status int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, fmt.Errorf("find this program: %w", err)
	}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	cmd.SysProcAttr = namespaces
	err = cmd.Run()
	if cmd.ProcessState == nil {
		return 0, err
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return max(exit.ExitCode(), 1), nil // ExitCode is -1 after a signal
	}
	if err != nil { // the child exited cleanly after cancellation
		return 1, nil
	}
	return 0, nil
}

// Mount mounts a tmpfs on dir, visible only in this namespace.
func Mount(dir string, sizeMiB int) error {
	// Without this the mount would propagate to other namespaces if / is shared.
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	if err := syscall.Mount("oncemq", dir, "tmpfs", 0, fmt.Sprintf("size=%dm", sizeMiB)); err != nil {
		return fmt.Errorf("mount tmpfs of %d MiB on %s: %w", sizeMiB, dir, err)
	}
	return nil
}

// Unmount undoes Mount, so that dir can be removed.
func Unmount(dir string) error {
	if err := syscall.Unmount(dir, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

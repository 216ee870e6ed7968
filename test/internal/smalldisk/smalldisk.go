// Package smalldisk gives a chaos test a small private in-memory file system, and fills it.
//
// An unprivileged process runs itself again in new user and mount namespaces (Reexec) and mounts
// there. The mount disappears when the process exits. Namespaces need Linux; Fill works everywhere.
package smalldisk

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// Fill appends to a file until its file system is completely full, and keeps taking any freed space
// until keepFull has passed.
func Fill(name string, keepFull time.Duration) (err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open ballast file: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	end := time.Now().Add(keepFull)
	chunk := make([]byte, 1<<20)
	for size := len(chunk); ; {
		_, err := f.Write(chunk[:size])
		switch {
		case err == nil:
		case !errors.Is(err, syscall.ENOSPC):
			return fmt.Errorf("fill the disk: %w", err)
		case size > 1:
			size /= 16
		case time.Now().After(end):
			return nil
		default:
			size = len(chunk)
		}
	}
}

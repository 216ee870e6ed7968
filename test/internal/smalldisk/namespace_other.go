//go:build !linux

package smalldisk

import (
	"context"
	"errors"
)

var errNoNamespaces = errors.New("only Linux has mount namespaces")

// Reexec always fails on this system.
func Reexec(context.Context, []string, ...string) (status int, err error) { return 0, errNoNamespaces }

// Mount always fails on this system.
func Mount(string, int) error { return errNoNamespaces }

// Unmount always fails on this system.
func Unmount(string) error { return errNoNamespaces }

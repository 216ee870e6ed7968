package vfstest

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Injector is an errfs.Injector that returns the result of a function.
type Injector func(errfs.Op) error

// Inject implements errfs.Injector.
func (i Injector) Inject(op errfs.Op) error { return i(op) }

func (Injector) String() string { return "a function" }

// Hook returns an injector that calls f before each operation and injects nothing.
func Hook(f func(errfs.Op)) Injector {
	return func(op errfs.Op) error { f(op); return nil }
}

// ReadOnly returns an injector that fails the test on any operation that modifies the disk.
func ReadOnly(t testing.TB) Injector {
	return Hook(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpOpen, errfs.OpRead, errfs.OpSize, errfs.OpList, errfs.OpClose}, op.Kind) {
			t.Errorf("%v on a read-only disk", op)
		}
	})
}

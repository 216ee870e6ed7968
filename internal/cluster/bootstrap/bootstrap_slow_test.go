//go:build integration || race

package bootstrap

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// An emptied first founder creates no cluster while the nodes that know the old one are
// unreachable.
func TestFirstFounderWaitsForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestNetwork(t, 3)
		disks := []*memfs.FS{memfs.New(), memfs.New(), memfs.New()}
		mustBootstrap(t, f, disks)
		f.set(three[1], nil)
		f.mustStart(memfs.New(), three[2]) // also emptied, so blank
		i := reached(f.mustStart(memfs.New(), three[0]))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := i.Bootstrap(ctx, f.send); !errors.Is(err, context.DeadlineExceeded) || i.Bootstrapped() {
			t.Errorf("Bootstrap = %v, Bootstrapped = %t, want a timeout and false", err, i.Bootstrapped())
		}
		if n := strings.Count(f.log.String(), "waiting for the founders"); n < 200 || n > 363 {
			t.Errorf("wait logged %d times in an hour, want 200 to 363", n)
		}
	})
}

package backupcmd

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// freeInSteps returns a file system whose Remove frees a large file in steps, because a broker may
// use the same disk. Once ctx has ended, it frees files at once.
func freeInSteps(ctx context.Context, fsys vfs.FS, now func() time.Time) vfs.FS {
	// The command cannot see a broker's syncs, so its own show how fast and how busy the disk is.
	pacer := pacing.New(pacing.Config{Now: now, After: time.After})
	timed := vfs.Timed(fsys, now, func(took time.Duration) { pacer.ObserveSync(now().Add(-took)) })

	freer := pacing.NewFreer(pacing.FreerConfig{FS: timed, Pacer: pacer})
	context.AfterFunc(ctx, freer.Stop)
	return waitingFreer{freer}
}

// waitingFreer is a Freer whose Remove returns only when the space is free. The next download may
// need that space, and the end of the process would free the remainder at once.
type waitingFreer struct{ *pacing.Freer }

// Remove implements vfs.FS.
func (f waitingFreer) Remove(name string) error {
	defer f.Wait()
	return f.Freer.Remove(name)
}

package cleaning

import (
	"context"
	"io"
	"log/slog"
	"runtime"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
)

// replicaCleaner runs the passes of one replica. It implements cleanable.
type replicaCleaner struct {
	owner   *Cleaner
	replica *partition.Replica
	logger  *slog.Logger
}

func (r replicaCleaner) Logger() *slog.Logger { return r.logger }

func (r replicaCleaner) State() partition.Cleaning { return r.replica.Cleaning() }

func (r replicaCleaner) Clean(ctx context.Context, mapBytes int64) error {
	c := r.owner
	began := monotonic.Now()
	c.running.Add(1)
	defer c.running.Add(-1)

	stats, err := c.runPass(ctx, r.replica, mapBytes)
	switch {
	case isFailure(err):
		c.failures.Add(1)
	case err == nil:
		c.passes.Add(1)
		r.logger.Debug("compacted partition", "clean_point", stats.CleanPoint, "keys", stats.Keys,
			"read_bytes", stats.ReadBytes, "written_bytes", stats.WrittenBytes, "duration", monotonic.Since(began))
	}

	// A round of erasing skips a replica during its pass.
	if r.replica.EraseDue() {
		if err := erase(c.cfg.Running, c.cfg.Disk, r.replica); isFailure(err) {
			r.logger.Warn(eraseFailed, "error", err)
		}
	}
	return err
}

func (c *Cleaner) runPass(ctx context.Context, r *partition.Replica, mapBytes int64) (cleaner.Stats, error) {
	pace := NewPace(c.cfg.Disk)
	options := cleaner.Options{
		MapBytes:        mapBytes,
		FileBytes:       pace.fileBytes(),
		DecompressLarge: c.cfg.DecompressLarge,
		StepBytes:       c.stepBytes,
		Pace:            func(read, written int) error { return c.step(ctx, pace, read, written) },
	}
	if _, err := io.ReadFull(c.cfg.Random, options.Salt[:]); err != nil {
		return cleaner.Stats{}, err
	}
	return r.Clean(ctx, options)
}

func (c *Cleaner) stepBytes() int {
	return int(min(c.cfg.Settings().CleanerRate/cleanStepsPerSecond+1, cleanStepBytes))
}

// step counts a step of a pass, and waits until the pass may continue.
func (c *Cleaner) step(ctx context.Context, pace *Pace, read, written int) error {
	if err := pace.Step(ctx, int64(written)); err != nil {
		return err
	}
	c.read.Add(int64(read))
	c.written.Add(int64(written))

	paused := monotonic.Now()
	runtime.Gosched() // requests must not wait until the scheduler preempts a pass
	c.limit.wait(ctx, read+written, c.cfg.Settings().CleanerRate)

	// Waiting is not work, so it must not lengthen the next rest.
	pace.rested = pace.rested.Add(monotonic.Since(paused))
	return ctx.Err()
}

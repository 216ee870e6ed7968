package cleaning

import (
	"context"
	"io"
	"log/slog"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/pacing"
)

// A step of a pass has at most cleanStepBytes. Under a rate limit it also takes at most
// 1/cleanStepsPerSecond, so that a closing replica never waits long.
const cleanStepBytes, cleanStepsPerSecond = 256 << 10, 20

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
		if err := erase(c.cfg.Pacer.Start(c.cfg.Running), c.cfg.Disk, r.replica); isFailure(err) {
			r.logger.Warn(eraseFailed, "error", err)
		}
	}
	return err
}

func (c *Cleaner) runPass(ctx context.Context, r *partition.Replica, mapBytes int64) (cleaner.Stats, error) {
	room, task := NewRoom(c.cfg.Disk), c.cfg.Pacer.Start(ctx)
	options := cleaner.Options{
		MapBytes:        mapBytes,
		FileBytes:       room.fileBytes(),
		DecompressLarge: c.cfg.DecompressLarge,
		StepBytes:       c.stepBytes,
		Pace:            func(read, written int) error { return c.step(room, task, int64(read), int64(written)) },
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
func (c *Cleaner) step(room *Room, task *pacing.Task, read, written int64) error {
	if err := room.Claim(written); err != nil {
		return err
	}
	c.read.Add(read)
	c.written.Add(written)

	// A step that was sized before the rate was lowered is charged at most one second.
	rate := c.cfg.Settings().CleanerRate
	return task.StepWithin(&c.limit, min(read+written, rate), rate)
}

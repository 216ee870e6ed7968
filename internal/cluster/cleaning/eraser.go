package cleaning

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// EraseDelay is the time from the start of a node to its first round of erasing, so that restarts
// postpone nothing. It is also the time from sealing a segment to replacing it, in which its
// snapshot is written and fetches stop using sendfile on it.
const EraseDelay = seglog.FreshFor

const eraseFailed = "failed to erase deleted records; will retry"

// Eraser removes deleted data from the files that are still in use. All fields are required.
type Eraser struct {
	Disk  Disk
	Pacer *pacing.Pacer
	Slots func() iter.Seq[localreplicas.Slot]
	// Interval is log.erase.interval.ms.
	Interval time.Duration
	// BeginRound erases the WAL, and has all replicas seal the segments that hold deleted data.
	BeginRound func()
	Logger     *slog.Logger
}

// Run erases at each interval until ctx ends.
func (e Eraser) Run(ctx context.Context) {
	pause := min(EraseDelay, e.Interval/2)
	first := make(chan struct{}, 1)
	defer time.AfterFunc(pause, func() { workqueue.Signal(first) }).Stop()

	// The copying has its own goroutine, so that it delays neither the WAL nor the metadata log.
	sealed := make(chan struct{}, 1)
	var copier sync.WaitGroup
	copier.Go(func() {
		for range sealed {
			delay.Sleep(ctx, pause)
			e.ErasePartitions(ctx)
		}
	})

	workqueue.Repeat(ctx, e.Interval, first, func() {
		e.BeginRound()
		workqueue.Signal(sealed)
	})
	close(sealed)
	copier.Wait()
}

// ErasePartitions is the second half of a round: it replaces the partitions' files with copies that
// lack the deleted data.
func (e Eraser) ErasePartitions(ctx context.Context) {
	for slot := range e.Slots() {
		r := slot.Replica()
		if r == nil || ctx.Err() != nil {
			continue
		}

		if err := erase(e.Pacer.Start(ctx), e.Disk, r); isFailure(err) {
			e.Logger.Warn(eraseFailed, "topic", slot.Topic().Name, "partition", slot.Index(), "error", err)
		}
	}
}

// erase shares the disk with producers as a cleaner pass does.
func erase(task *pacing.Task, disk Disk, r *partition.Replica) error {
	room := NewRoom(disk)
	return r.Erase(func(written int) error {
		if err := room.Claim(int64(written)); err != nil {
			return err
		}
		return task.Step()
	})
}

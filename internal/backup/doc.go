// Package backup copies a running cluster into a directory, and restores that directory as a new
// cluster of one node.
//
// A backup has the metadata and, for each partition, the committed entries of its Raft log with the
// snapshots at which its segments start. Of a compacted partition it has the files of one replica's
// prefix, and the log from there on. With idempotency keys it has one replica's key runs. The
// manifest lists the files with their sizes and checksums. docs/formats.md describes them.
//
// Invariants:
//
//  1. A run changes no byte that the manifest lists. It appends to files and creates new ones, makes
//     them durable, and then replaces the manifest atomically. Only then does it remove files. The
//     exception is a corrupt file, which it replaces atomically with the listed content.
//  2. __consumer_offsets is copied before the other partitions, so that a consumer group's offset is
//     not ahead of the records. The metadata is copied last, so that it covers every producer ID.
//  3. A run drops records from the backup only if the cluster has deleted their topic, moved the
//     log start offset past them or compacted them away. It fails if the cluster has lost them in any
//     other way. Without a manifest it removes only the files of an interrupted first run.
//  4. A restored directory gets its state file last, atomically, after all data was verified and is
//     durable. No broker starts on Raft groups without a state file.
//  5. A prefix is replaced as a whole, and the copied log continues it without a gap up to the last
//     entry that its cleaner had applied. So no tombstone is missed for a value that stays.
//  6. The key runs are replaced as a whole, and reach as far as every copied snapshot needs. A restore
//     removes the keys of all records that it leaves out, so that their resends are stored.
package backup

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
)

// Errors for an unusable directory. They are returned wrapped, with details.
var (
	// ErrInUse means that another process has locked the directory.
	ErrInUse = errors.New("directory is in use by another process")
	// ErrNewerFormat means that a newer version wrote the backup, or runs the cluster.
	ErrNewerFormat = errors.New("a newer version of oncemq is needed")
	// ErrCorrupt means that the backup is corrupt or incomplete.
	ErrCorrupt = errors.New("backup is corrupt or incomplete")
	// ErrDiverged means that the backup has data that the cluster has lost.
	ErrDiverged = errors.New("the backup has data that the cluster has lost")
)

// Progress counts the work of a run. Any goroutine may read it. The totals may grow, and
// TotalBytes is 0 if it is unknown.
type Progress struct {
	Partitions, TotalPartitions atomic.Int64
	Bytes, TotalBytes           atomic.Int64
	// underway is how much is done of the partitions that are being copied, in shares.
	underway atomic.Int64
}

// shares is the number of steps in which the copy of one partition counts as progress.
const shares = 1000

// Part estimates how much of the work is done, from 0 to 1.
func (p *Progress) Part() float64 {
	if total := p.TotalBytes.Load(); total > 0 {
		return min(float64(p.Bytes.Load())/float64(total), 1)
	}
	return min(float64(shares*p.Partitions.Load()+p.underway.Load())/float64(shares*max(p.TotalPartitions.Load(), 1)), 1)
}

// workers is the number of partitions that are copied at once. Each holds about 2 MiB, or twice its
// largest batch or snapshot.
const workers = 8

// forEach calls do for 0 to n-1 on several goroutines. The first error cancels the rest.
func forEach(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	var started atomic.Int64
	for range min(n, workers) {
		group.Go(func() {
			for i := int(started.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(started.Add(1)) - 1 {
				if err := do(ctx, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

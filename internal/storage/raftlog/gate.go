package raftlog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

var errGateClosed = fmt.Errorf("%w: the remaining space is kept for votes, metadata and deletion", vfs.ErrDiskFull)

// appendGated appends entries like seglog.Log.Append, unless they include produced ones that
// Config.Gate refuses.
func (l *Log) appendGated(entries []seglog.Entry) error {
	var bytes int64
	for i := range entries {
		if entries[i].Kind.IsProduced() {
			bytes += int64(len(entries[i].Data))
		}
	}
	gate := l.cfg.Gate
	if gate == nil || bytes == 0 {
		err := l.segments.Append(entries)
		if err == nil && gate != nil {
			l.batchesParked.Store(false) // a roll behind the batches may have hit the full disk
		}
		return err
	}
	if !gate.BeginWrite(bytes) {
		l.batchesParked.Store(true)
		return cmp.Or(l.segments.DiscardFailedWrite(), errGateClosed)
	}
	defer gate.EndWrite(bytes)
	err := vfs.WrapDiskFull(l.segments.Append(entries))
	l.batchesParked.Store(errors.Is(err, vfs.ErrDiskFull))
	return err
}

// BatchesParked reports whether batches wait for disk space, and with them all later writes of the
// Raft group. It is always false without Config.Gate. It is safe for concurrent use.
func (l *Log) BatchesParked() bool { return l.batchesParked.Load() }

// ReportFull passes on to Events.Full that a write outside the flushers ran out of space.
func (f *Flushers) ReportFull(err error) { f.events.Full(err) }

package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Gate keeps record batches from taking the last free space, which votes, other entries and
// deletion need.
type Gate = prefix.Gate

// gateState is what a Log knows about its gated writes.
type gateState struct {
	parked atomic.Bool // see BatchesParked
}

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
			l.gate.parked.Store(false) // a roll behind the batches may have hit the full disk
		}
		return err
	}
	if !gate.BeginWrite(bytes) {
		l.gate.parked.Store(true)
		return cmp.Or(l.segments.DiscardFailedWrite(), errGateClosed)
	}
	defer gate.EndWrite(bytes)
	err := vfs.WrapDiskFull(l.segments.Append(entries))
	l.gate.parked.Store(errors.Is(err, vfs.ErrDiskFull))
	return err
}

// BatchesParked reports whether batches wait for disk space, and with them all later writes of the
// Raft group. It is always false without Config.Gate. It is safe for concurrent use.
func (l *Log) BatchesParked() bool { return l.gate.parked.Load() }

// ReportFull passes on to Events.Full that a write outside the flushers ran out of space.
func (f *Flushers) ReportFull(err error) { f.events.Full(err) }

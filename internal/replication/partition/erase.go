package partition

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
)

// Retention and compaction remove whole files, so deleted batches can remain at the start of the
// first segment and of the first prefix file. DeleteRecords leaves them there, and so does every
// deletion on a follower whose segments end elsewhere than its leader's. raftgroup.TaskErase seals
// such a segment, and Erase later replaces the files with copies of their other batches. Both
// follow only applied entries, so no clock or setting can make them remove more.

// obsoleteBefore returns the offset below which the segments have no record that can be read.
func (r *Replica) obsoleteBefore() batch.Offset {
	return max(r.Status().LogStart, r.prefix.Manifest().CleanPoint)
}

// EraseDue reports whether a pass has kept Erase from running. The caller of Clean then calls Erase.
func (r *Replica) EraseDue() bool { return r.passes.eraseDue.Load() }

// Erase removes deleted batches from the sealed files that also hold other batches, on the caller's
// goroutine. It writes nothing if there are none. pace is called for each entry with the bytes to
// be written, and may sleep. Erase fails like Clean.
//
// A pass of Clean may take hours, so Erase does not wait for one, and returns ErrInterrupted.
func (r *Replica) Erase(pace func(written int) error) error {
	if r.loop == nil {
		return nil
	}
	r.passes.eraseDue.Store(true) // first, so that a pass that is just ending sees it
	if !r.passes.running.TryLock() {
		return ErrInterrupted
	}
	defer r.passes.running.Unlock()
	r.passes.eraseDue.Store(false)
	log := r.sm.raft.Log()
	interrupted := func() bool {
		return r.passes.closed.Load() || r.offline() != nil || log.Corrupt() || r.loop.SendsFiles()
	}
	if interrupted() {
		return ErrInterrupted
	}
	step := func(written int) error {
		if err := pace(written); err != nil || !interrupted() {
			return err
		}
		return ErrInterrupted
	}
	err := r.prefix.EraseHidden(step)
	if err == nil {
		err = log.Trim(r.obsoleteBefore(), lossrules.Rules{}.Load, step)
	}
	return r.passError(err)
}

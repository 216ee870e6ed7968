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
func (p *Replica) obsoleteBefore() batch.Offset {
	return max(p.Status().LogStart, p.prefix.Manifest().CleanPoint)
}

// EraseDue reports whether a pass has kept Erase from running. The caller of Clean then calls Erase.
func (p *Replica) EraseDue() bool { return p.passes.eraseDue.Load() }

// Erase removes deleted batches from the sealed files that also hold other batches, on the caller's
// goroutine. It writes nothing if there are none. pace is called for each entry with the bytes to
// be written, and may sleep. Erase fails like Clean.
//
// A pass of Clean may take hours, so Erase does not wait for one, and returns ErrInterrupted.
func (p *Replica) Erase(pace func(written int) error) error {
	if p.loop == nil {
		return nil
	}
	p.passes.eraseDue.Store(true) // first, so that a pass that is just ending sees it
	if !p.passes.running.TryLock() {
		return ErrInterrupted
	}
	defer p.passes.running.Unlock()
	p.passes.eraseDue.Store(false)
	log := p.sm.raft.Log()
	interrupted := func() bool {
		return p.passes.closed.Load() || p.offline() != nil || log.Corrupt() || p.loop.SendsFiles()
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
	err := p.prefix.EraseHidden(step)
	if err == nil {
		err = log.Trim(p.obsoleteBefore(), lossrules.Rules{}, step)
	}
	return p.passError(err)
}

package statefile

import (
	"cmp"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Advance writes a record that changes nothing but the file's position, which otherwise stays the
// same while a node stores nothing new.
func (f *File) Advance() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.writeBuffered(); err != nil {
		return err
	}
	f.accept(stateRecord{recordType: recordBoot, boot: f.table.boot})
	return f.writeBuffered()
}

// Claim returns the sequence that a starting node reports to its peers. Call it before any write.
//
// A start that reaches no peer raises the sequence too, so a directory that was restored from an
// older copy would catch up with what a peer remembers. Claim therefore returns the same sequence
// until Confirm, across restarts. It writes nothing itself: a boot record with the claim precedes
// the next record.
func (f *File) Claim() Position {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.table.claim == 0 {
		f.table.claim = Position(f.durable)
		f.claimUnwritten = true
	}
	return f.table.claim
}

// Confirm ends the claim, makes all written records durable and returns their position. No later
// Claim is below the result, so the peers may learn it. After vfs.ErrDiskFull the claim may still
// be on disk, and the call must be repeated.
func (f *File) Confirm() (Position, error) {
	f.mu.Lock()
	if f.err == nil && f.table.claim != 0 {
		f.table.claim = 0
		f.claimUnwritten = false
		f.accept(stateRecord{recordType: recordBoot, boot: f.table.boot})
	}
	writeErr := f.writeBuffered()
	f.mu.Unlock()

	durable, err := f.SyncAll()
	return durable, cmp.Or(err, writeErr)
}

// withClaim stores the claim in a boot record, in the bits of its group above stoppedCleanly.
func (t *stateTable) withClaim(r stateRecord) stateRecord {
	r.group |= raftid.Group(t.claim << 1)
	return r
}

// stoppedCleanly is set in the group of a boot record that a clean stop has written. Earlier
// releases ignore the group. The record counts only while it is the last one.
const stoppedCleanly raftid.Group = 1

// BeginRun puts the replicas in doubt if a power loss has ended the previous run, and withdraws the
// record of a clean stop. Call it once, before any replica runs and before FinishRecovery. Until
// that record, which follows these, the next start finds the same power loss. A node without peers
// needs no doubts, since no election depends on its votes.
func (f *File) BeginRun(hasPeers bool) (err error) {
	switch {
	case f.lostPower && hasPeers:
		err = f.doubtAll()
	case f.table.stopped:
		// The record of a clean stop counts only while it is the last one.
		if err = f.Advance(); err == nil {
			_, err = f.SyncAll()
		}
	}

	f.running.Store(true)
	return ignoreFull(err)
}

// doubtAll marks all replicas as Unproven.
func (f *File) doubtAll() error {
	var records []stateRecord
	for _, g := range f.Groups() {
		state, _ := f.Group(g)
		state.Doubt.Unproven = true
		records = append(records, doubtRecord(g, state.Replica, state.Doubt))
	}
	return f.acceptAll(records)
}

// FinishRecovery records that every log on the node has been opened and synced since the machine
// booted. Until then Open reports SameBoot false, so that after a process crash during
// recovery the remaining logs are still treated as written before a machine crash.
func (f *File) FinishRecovery() error {
	return f.appendAndSync(stateRecord{recordType: recordBoot, boot: f.boot})
}

// EndRun records a clean stop, after which the recovery points prove the ends of all logs. Close
// makes it durable.
func (f *File) EndRun() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.running.Load() && f.err == nil && !f.table.wal.inUse() {
		f.accept(stateRecord{recordType: recordBoot, group: stoppedCleanly, boot: f.table.boot})
	}
}

package partition

import (
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// minChecksumInterval is the minimum time from a matching checksum to the next verification. Each
// one scans all producers, and a replica that catches up applies days of checksums in seconds.
const minChecksumInterval = time.Second

// ChecksumComparison is a replica's result for a checksum entry, which Offset and Leader identify.
type ChecksumComparison struct {
	Offset      batch.Offset // of the next batch
	Leader, Own uint64       // checksums of the producer state
}

// stageChecksum stages the checksum of the state of producers, keys, transactions and share groups
// at this log position. A replica whose own differs avoids leadership until a later one matches.
func (sm *stateMachine) stageChecksum() {
	if sm.raft.IsReplicated() {
		sum := sm.pending.Checksum() + sm.keys.Pending().Checksum() + sm.txns.pending.Checksum() +
			sm.pendingShares().Checksum()
		sm.stageCommand(checksumCommand{sum: sum})
	}
}

// checksumCommand has each replica compare its state with the leader's. A mismatch does not show
// which side is wrong, so it takes no replica offline: one faulty leader would stop all correct
// replicas, again at every restart.
type checksumCommand struct{ sum uint64 }

func decodeChecksum(payload []byte) (command, error) {
	if len(payload) != 8 {
		return nil, errPayload
	}
	return checksumCommand{binary.BigEndian.Uint64(payload)}, nil
}

func (checksumCommand) kind() seglog.Kind { return seglog.KindChecksum }

func (c checksumCommand) appendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(dst, c.sum)
}

func (checksumCommand) addToPending(*stateMachine) {}

func (c checksumCommand) apply(sm *stateMachine, now time.Time) error {
	if now.Sub(sm.checksumCompared) < minChecksumInterval && !sm.raft.Diverged() {
		return nil
	}

	own := sm.table.Checksum() + sm.keys.Applied().Checksum() + sm.txns.applied.Checksum() +
		sm.shares.applied.Checksum()
	if own != c.sum && !sm.raft.Diverged() {
		sm.logger.Error("producer state checksum mismatch; replica will avoid leadership",
			"offset", int64(sm.highWatermark), "producers", sm.table.Producers(),
			"checksum", own, "leader_checksum", c.sum)
	}

	sm.checksumCompared = now
	sm.checksumComparison = ChecksumComparison{Offset: sm.highWatermark, Leader: c.sum, Own: own}
	sm.raft.SetDiverged(own != c.sum)
	return nil
}

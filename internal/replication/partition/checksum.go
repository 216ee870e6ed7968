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

// Comparison is a replica's result for a checksum entry, which Offset and Leader identify.
type Comparison struct {
	Offset      batch.Offset // of the next batch
	Leader, Own uint64       // checksums of the producer state
}

// stageChecksum stages the checksum of the producer, key and transaction state at this log position
// (invariant 11).
func (p *stateMachine) stageChecksum() {
	if p.raft.IsReplicated() {
		p.stageCommand(checksumCommand{p.pending.Checksum() + p.pendingKeys().Checksum() + p.txns.pending.Checksum()})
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

func (checksumCommand) track(*stateMachine) {}

func (c checksumCommand) apply(p *stateMachine, now time.Time) error {
	if now.Sub(p.compared) < minChecksumInterval && !p.raft.Diverged() {
		return nil
	}
	own := p.table.Checksum() + p.appliedKeys().Checksum() + p.txns.applied.Checksum()
	if own != c.sum && !p.raft.Diverged() {
		p.logger.Error("producer state checksum mismatch; replica will avoid leadership",
			"offset", int64(p.highWatermark), "producers", p.table.Producers(), "checksum", own, "leader_checksum", c.sum)
	}
	p.compared, p.comparison = now, Comparison{Offset: p.highWatermark, Leader: c.sum, Own: own}
	p.raft.SetDiverged(own != c.sum)
	return nil
}

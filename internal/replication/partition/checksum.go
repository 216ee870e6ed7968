package partition

import (
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// compareEvery is the least time after a comparison that agreed. Each looks at all producers, and a replica that catches up applies the
// checksums of days in seconds.
const minChecksumInterval = time.Second

// stageChecksum tells the other replicas what the table is at this place of the log (invariant 17).
func (p *stateMachine) stageChecksum() {
	if p.MultiVoter() {
		p.stageCommand(binary.BigEndian.AppendUint64(nil, p.head.Checksum()), command{kind: seglog.KindChecksum})
	}
}

// compare applies a checksum entry. A difference does not say which of the two tables is wrong, so it takes nobody offline: the
// entry of one wrong leader would end all right replicas, at each start again.
func (p *stateMachine) verifyChecksum(now time.Time, leaderSum uint64) {
	if now.Sub(p.compared) < minChecksumInterval && !p.Diverged() {
		return
	}
	own := p.table.Checksum()
	if own != leaderSum && !p.Diverged() {
		p.logger.Error("replica remembers its producers otherwise than the leader, and leads only if no other one does: see docs/operations.md",
			"offset", int64(p.highWatermark), "producers", p.table.Producers(), "checksum", own, "leaders_checksum", leaderSum)
	}
	p.compared = now
	p.SetDiverged(own != leaderSum)
}

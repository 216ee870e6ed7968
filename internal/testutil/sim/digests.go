package sim

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// keepDigests applies a digests entry, which may name only batches of a window that have no digest.
func (t *table) keepDigests(payload []byte) error {
	list, err := dedupe.ParseDigests(payload)
	if err != nil {
		return err
	}
	if t.Rules() < dedupe.Rules4 {
		return fmt.Errorf("digests under rules version %d", t.Rules())
	}

	for _, b := range list {
		if digest, inWindow := t.Digest(b.Identity, b.Last); !inWindow || digest != (dedupe.Digest{}) {
			return fmt.Errorf("digest for batch %+v, which is in no window or has one", b.Identity)
		}
	}
	t.KeepDigests(list)
	return nil
}

// checkDigests checks an entry that lets the records below an offset be removed. Each of their
// batches that is in a window must have its digest by then.
func (l *ledger) checkDigests(below batch.Offset) error {
	t, partition := l.machine.(*table)
	if !partition || t.Rules() < dedupe.Rules4 {
		return nil
	}

	for _, id := range dedupe.NewPendingState(t.Table).WithoutDigest(below, math.MaxInt32) {
		if d := t.Decide(id); !d.Dropped {
			return fmt.Errorf("the batch at offset %d may be removed, but is in a window and has no digest", d.Base)
		}
	}
	return nil
}

// hasDigest reports whether the committed producer state has a digest of a batch.
func (l *ledger) hasDigest(s *sentBatch) bool {
	t := l.machine.(*table)
	h, _ := batch.ParseHeader(s.bytes)
	digest, _ := t.Digest(h.Identity(), t.Decide(h.Identity()).Last)
	return digest != dedupe.Digest{}
}

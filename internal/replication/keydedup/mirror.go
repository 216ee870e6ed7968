package keydedup

import (
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// A mirrored batch keeps all its records, because the source has accepted them. Each still adds its
// idempotency key, which lets the promoted topic recognize a resend.

var appendMirrored = dedupe.Decision{Outcome: dedupe.Append}

// decideMirrored is decideKeyed for a mirrored batch.
func (k *State) decideMirrored(now time.Time, q *queued, stale bool) keyStep {
	b := &q.b
	if !k.partition.CheckMirrored(now, b, stale) {
		return stepDone
	}

	k.StageSettings()
	if b.Header.Control() || !k.pending.Enabled() {
		k.partition.StagePlain(now, b, appendMirrored)
		return stepDone
	}
	k.stageClock(now)

	// The keys need no lookup, but its job is also the one that extracts them.
	switch behind := k.index.Behind(); {
	case q.invalid != nil:
		k.partition.RejectInvalid(now, b, appendMirrored, q.invalid)
		return stepDone
	case q.lookupFailed:
		k.partition.RejectRetriable(b, errLookupFailed)
		return stepDone
	case !q.hasKeysOf(k.pending.Scheme()):
		return stepLookUp
	case behind && !k.flush.failed && k.index.FlushDue():
		return stepFlush
	case behind:
		k.partition.RejectRetriable(b, errRunsBehind)
		return stepDone
	case k.uncharged >= maxUnchargedBytes:
		k.partition.RejectRetriable(b, ErrKeysBehind)
		return stepDone
	}

	if err := q.keys.CheckLimits(); err != nil {
		k.partition.RejectInvalid(now, b, appendMirrored, err)
		return stepDone
	}

	if c, must := k.pending.AdmitMirrored(len(q.keys.List)); must {
		k.stageEviction(c)
	}
	k.partition.Stage(now, b, appendMirrored, k.accept(q, &keyrules.Verdict{Outcome: keyrules.AllNew, Added: q.keys.List}))
	return stepDone
}

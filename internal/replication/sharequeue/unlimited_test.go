package sharequeue

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

func TestUnlimitedAttemptsOutlastTheDeliveryCount(t *testing.T) {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 1 })
	f.settings.DeliveryLimit = settings.UnlimitedDeliveries

	for attempt := 1; attempt <= math.MaxInt16+2; attempt++ {
		f.want(f.fetch(sessionID(1), upTo(1)), fmt.Sprintf("offset 0 (attempt %d)", min(attempt, math.MaxInt16)))
		f.wantAck(nil, sessionID(1), ack(share.Release, offset(0)))
		f.advance(time.Minute)
	}
	f.wantExhausted(0)

	// The count survives a snapshot and a failover, and the delay does not overflow.
	var err error
	if f.committed, err = sharestate.Parse(f.committed.AppendTo(nil)); err != nil {
		t.Fatal(err)
	}
	f.settings.Backoff = share.Backoff{First: 5 * time.Second, Max: 5 * time.Minute}
	f.failOver()
	f.wantDelay(sessionID(2), 5*time.Minute, math.MaxInt16)

	// A limit that is set later leaves the record one last attempt.
	f.end(sessionID(2))
	f.settings.DeliveryLimit = 3
	f.wantDelay(sessionID(3), 5*time.Minute, math.MaxInt16)
	f.end(sessionID(3))
	f.wantExhausted(1)
}

package outbox

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

const (
	// A topic without a lease gets unleasedWait for a relay that has just started, or that follows a
	// resend. One with a lease gets leasedWait, which covers a slow check.
	unleasedWait = 2 * checkInterval
	leasedWait   = 2 * inspectTimeout

	confirmationPollInterval = 50 * time.Millisecond
)

// AwaitConfirmation waits until relays have checked the topics of a table since a time of the
// database's clock, or have found a fault. It returns false once that is unlikely to happen. began is
// the same moment by the clock now.
func AwaitConfirmation(ctx context.Context, db *store.Store, since, began time.Time, now func() time.Time) (bool, error) {
	for {
		topics, leased, err := db.Awaited(ctx, since)
		waited := now().Sub(began)
		if err != nil || topics == 0 || waited > leasedWait || waited > unleasedWait && leased == 0 {
			return topics == 0, err
		}

		if !delay.Sleep(ctx, confirmationPollInterval) {
			return false, ctx.Err()
		}
	}
}

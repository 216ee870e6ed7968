package share

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// backoffJitter spreads the delays of records that have failed together, as Kafka's clients spread theirs.
const backoffJitter = 0.2

// Config holds the effective settings of one share group.
type Config struct {
	Settings
	// Reset is share.auto.offset.reset.
	Reset settings.OffsetReset
	// Renewal is share.renew.acknowledge.enable.
	Renewal bool
	// FetchRecords is share.fetch.max.records, or 0 for no limit.
	FetchRecords int
	// CopyRecord is errors.deadletterqueue.copy.record.enable.
	CopyRecord bool
	// SessionTimeout and HeartbeatInterval are those of the members.
	SessionTimeout, HeartbeatInterval time.Duration
}

// ConfigOf returns the settings of a group with the given overrides, which may be nil, on a node
// that was started with the settings in broker. It parses them, so requests keep the result.
//
// Reset and the delivery limit, delays and isolation level of Settings are right only if own has the
// notes of settings.ShareDefaults.
func ConfigOf(broker *settings.Values, own map[string]string) Config {
	v := broker.ForShareGroup(own)
	return Config{
		Settings: Settings{
			LockDuration:    v.ShareLockDuration,
			DeliveryLimit:   DeliveryCount(v.ShareDeliveries),
			Backoff:         Backoff{First: v.Share.Backoff, Max: v.Share.BackoffMax, Jitter: backoffJitter},
			MaxLocks:        v.ShareLocks,
			ReadCommitted:   v.Share.ReadCommitted,
			DeadLetterTopic: v.Share.DeadLetterTopic,
			Ordered:         v.Share.Ordered,
			Paused:          v.Share.Paused,
		},
		Reset:             v.Share.Reset,
		Renewal:           !v.Share.NoRenewal,
		FetchRecords:      v.Share.FetchRecords,
		CopyRecord:        v.Share.CopyRecord,
		SessionTimeout:    v.ShareSession,
		HeartbeatInterval: v.ShareHeartbeat,
	}
}

package expiry

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// This file keeps an outage from expiring what no consumer could read during it. That is the outage of
// a mirror's source, or the time from a backup until its restored cluster starts.
//
// Three settings give consumers a period in which to read: retention.ms for a record,
// min.compaction.lag.ms for a value that was replaced, and delete.retention.ms for a tombstone.
//
// A mirror has no retention. Its other two periods grow by the age of its newest record, so they
// stop running when the copy stops.
//
// After a promotion, nothing expires until the whole period has passed again. Suppose that
// retention.ms is 1 day, and that the source was lost 3 days before a forced promotion. All records
// are then too old, but they stay for another day. A planned promotion follows the source closely, and
// such a pause would only double the topic's size. So its pause is at most the age of its checkpoint.
//
// The first start of a restored cluster counts as a forced promotion of all topics.
//
// retention.bytes applies at once. An outage adds no bytes, and the limit protects the disk.

// forever is a period that nothing reaches.
const forever = time.Duration(math.MaxInt64)

// allowForOutage extends the periods in the settings of one partition. newest is the timestamp of its
// newest records in Unix milliseconds.
func allowForOutage(s *partition.Settings, view *metadata.View, topic *metadata.Topic, newest int64, now time.Time) {
	for _, period := range []*time.Duration{&s.Retention, &s.Compaction.MinLag, &s.Compaction.DeleteRetention} {
		switch {
		case *period <= 0: // it has no limit, or leaves consumers no time anyway
		case topic.IsMirror():
			idle := max(now.Sub(time.UnixMilli(newest)), 0)
			*period += min(idle, forever-*period)
		case pausedByPromotion(topic, *period, now):
			*period = forever
		case view.RestoredAfter(now.Add(-*period).UnixMilli()):
			*period = forever
		}
	}
}

func pausedByPromotion(topic *metadata.Topic, period time.Duration, now time.Time) bool {
	p, promoted := topic.Promotion()
	if !promoted {
		return false
	}

	at := time.UnixMilli(p.Time)
	if p.Planned() {
		period = min(period, at.Sub(time.UnixMilli(p.Checkpoint)))
	}
	return now.Before(at.Add(period))
}

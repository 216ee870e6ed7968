package localreplicas

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
)

// KeyCounters sums keydedup.Counts. It is safe for concurrent use.
type KeyCounters struct {
	duplicates, conflicts, missing, otherCase, evictedEarly, withoutRecordKey atomic.Int64

	spelling atomic.Pointer[seenSpelling] // the latest
}

type seenSpelling struct {
	header string
	at     time.Time
}

// spellingLifetime is how long a header in another case is reported, so that the warning ends once
// its producer is corrected.
const spellingLifetime = 24 * time.Hour

// Add adds to the sums.
func (c *KeyCounters) Add(more keydedup.Counts) {
	c.duplicates.Add(more.Duplicates)
	c.conflicts.Add(more.Conflicts)
	c.missing.Add(more.Missing)
	c.evictedEarly.Add(more.EvictedEarly)
	c.withoutRecordKey.Add(more.WithoutRecordKey)
	if more.OtherCase > 0 {
		c.otherCase.Add(more.OtherCase)
		c.spelling.Store(&seenSpelling{more.Spelling, monotonic.Now()})
	}
}

// Load returns the sums.
func (c *KeyCounters) Load() keydedup.Counts {
	counts := keydedup.Counts{
		Duplicates:       c.duplicates.Load(),
		Conflicts:        c.conflicts.Load(),
		Missing:          c.missing.Load(),
		EvictedEarly:     c.evictedEarly.Load(),
		WithoutRecordKey: c.withoutRecordKey.Load(),
		OtherCase:        c.otherCase.Load(),
	}
	if s := c.spelling.Load(); s != nil && monotonic.Now().Sub(s.at) < spellingLifetime {
		counts.Spelling = s.header
	}
	return counts
}

// CountKeys adds to the slot's counts, which outlast its replicas.
func (s Slot) CountKeys(counts keydedup.Counts) {
	counters := &s.state().keyCounts
	if counters.Load() == nil {
		counters.CompareAndSwap(nil, new(KeyCounters))
	}
	counters.Load().Add(counts)
}

// KeyCounts returns the sums of CountKeys.
func (s Slot) KeyCounts() keydedup.Counts {
	if counters := s.state().keyCounts.Load(); counters != nil {
		return counters.Load()
	}
	return keydedup.Counts{}
}

package diskspace

import (
	"cmp"
	"slices"
	"time"
)

// This file estimates how long the free space will last, and which topics take it.
//
// The rate is the growth of the last day, so that it covers a daily peak and its night. The free
// space alone would mislead for that long: a deleted topic or an enlarged disk hides all growth,
// and the copy of a replica looks like a flood of records. So each topic is followed separately,
// and the rate is the sum of those that grow, plus whatever else has taken space.

const (
	// ForecastInterval is how often the owner of a Monitor must call Forecast.
	ForecastInterval = time.Minute
	// WarningPeriod is the remaining time below which a disk is Filling.
	WarningPeriod = 7 * day

	day = 24 * time.Hour
	// A rate needs minObserved, and a warning warnObserved, so that a short burst causes none.
	minObserved, warnObserved = time.Minute, time.Hour
	// maxRemaining keeps a slow growth from overflowing a time.Duration.
	maxRemaining = 100 * 365 * day
	// topicsListed is how many of the largest topics are reported, and of the fastest growing ones.
	topicsListed = 5
)

// Replica is the size of a local replica.
type Replica struct {
	Group uint64 // its Raft group
	Topic string
	Bytes int64
	// Copying means that it is still being copied from its leader, so that it grows by old records.
	Copying bool
}

// Forecast says how a disk is filling.
type Forecast struct {
	// Observed is the time over which the rates were measured. It begins with the process.
	Observed time.Duration
	// BytesPerDay is the rate at which free space is taken. It is not negative.
	BytesPerDay int64
	// Remaining is the time until the low-water mark at that rate, or negative if it is not in sight.
	Remaining time.Duration
	// Filling means that Remaining is below WarningPeriod, by at least an hour of observation.
	Filling bool
	// Topics has the largest and the fastest growing topics, the largest first.
	Topics []TopicUsage
}

// HasRates reports whether the disk has been observed for long enough. Until then all rates are 0.
func (f Forecast) HasRates() bool { return f.Observed >= minObserved }

// TopicUsage is what a topic's replicas take of one disk.
type TopicUsage struct {
	Topic       string
	Bytes       int64
	BytesPerDay int64 // negative if the topic shrinks
}

// Forecast adds a measurement of all local replicas, and returns the forecast. It does no I/O, and
// calls measure once, under a lock that keeps concurrent measurements in order.
func (m *Monitor) Forecast(measure func() []Replica) Forecast {
	m.trendMu.Lock()
	defer m.trendMu.Unlock()

	f := m.trend.add(m.cfg.Now(), m.Room(), measure())
	if f.Filling && m.trend.elapsed >= m.nextWarning {
		m.nextWarning = m.trend.elapsed + day
		m.warnOfFilling(f)
	}
	return f
}

func (m *Monitor) warnOfFilling(f Forecast) {
	var fastest TopicUsage
	for _, t := range f.Topics {
		if t.BytesPerDay > fastest.BytesPerDay {
			fastest = t
		}
	}
	m.cfg.Logger.Warn("disk is filling up", "dir", m.cfg.Dir, "full_in", f.Remaining.Round(time.Minute),
		"bytes_per_day", f.BytesPerDay, "topic", fastest.Topic, "topic_bytes_per_day", fastest.BytesPerDay)
}

// hourly has the changes of a size in the current hour and in the 24 before it, as a ring.
type hourly [25]int64

func (h *hourly) sum() (bytes int64) {
	for _, b := range h {
		bytes += b
	}
	return bytes
}

// trend holds the recent growth of a disk's contents. It is pure. Its zero value has no measurement.
type trend struct {
	// The previous measurement.
	at       time.Time
	room     int64
	replicas map[uint64]Replica

	elapsed time.Duration // since the first measurement
	topics  map[string]*hourly
	// other is the space taken by anything but the replicas' sizes, such as other programs.
	other hourly
}

// add takes a measurement. room is the free space above the low-water mark.
func (t *trend) add(now time.Time, room int64, replicas []Replica) Forecast {
	first := t.replicas == nil
	if first {
		t.topics = map[string]*hourly{}
		t.at = now
	}

	// The changes belong to the hour of the previous measurement.
	slot := int(t.elapsed/time.Hour) % len(t.other)

	sizes := map[string]int64{}
	current := make(map[uint64]Replica, len(replicas))
	var grown int64 // all replicas together
	for _, r := range replicas {
		current[r.Group] = r
		sizes[r.Topic] += r.Bytes
		grown += r.Bytes

		before, known := t.replicas[r.Group]
		if known && !before.Copying && !r.Copying && r.Bytes != before.Bytes {
			t.topic(r.Topic)[slot] += r.Bytes - before.Bytes
		}
	}
	for _, before := range t.replicas {
		grown -= before.Bytes
	}

	if !first && max(t.room, room) < unknownRoom {
		t.other[slot] += t.room - room - grown
	}
	for name := range t.topics {
		if _, exists := sizes[name]; !exists {
			delete(t.topics, name)
		}
	}

	t.advance(max(now.Sub(t.at), 0))
	t.at = now
	t.room = room
	t.replicas = current
	return t.forecast(sizes)
}

func (t *trend) topic(name string) *hourly {
	if t.topics[name] == nil {
		t.topics[name] = &hourly{}
	}
	return t.topics[name]
}

// advance empties the slots of the hours that begin within d.
func (t *trend) advance(d time.Duration) {
	from, to := int(t.elapsed/time.Hour), int((t.elapsed+d)/time.Hour)
	t.elapsed += d

	for hour := from + 1; hour <= min(to, from+len(t.other)); hour++ {
		t.other[hour%len(t.other)] = 0
		for _, h := range t.topics {
			h[hour%len(h)] = 0
		}
	}
}

func (t *trend) forecast(sizes map[string]int64) Forecast {
	f := Forecast{Observed: min(t.elapsed, day+t.elapsed%time.Hour), Remaining: -1}
	perDay := func(bytes int64, period time.Duration) int64 {
		return int64(float64(bytes) * (float64(day) / float64(period)))
	}

	topics := make([]TopicUsage, 0, len(sizes))
	for name, bytes := range sizes {
		usage := TopicUsage{Topic: name, Bytes: bytes}
		if h := t.topics[name]; h != nil && f.HasRates() {
			usage.BytesPerDay = perDay(h.sum(), f.Observed)
		}
		f.BytesPerDay += max(usage.BytesPerDay, 0)
		topics = append(topics, usage)
	}
	f.Topics = notable(topics)
	if !f.HasRates() {
		return f
	}

	// A young process allocates its reserve and its write-ahead log once, so other growth is not
	// extrapolated.
	f.BytesPerDay += perDay(max(t.other.sum(), 0), max(f.Observed, day))
	if f.BytesPerDay == 0 || t.room >= unknownRoom {
		return f
	}

	if remaining := float64(max(t.room, 0)) / float64(f.BytesPerDay) * float64(day); remaining <= float64(maxRemaining) {
		f.Remaining = time.Duration(remaining)
		f.Filling = f.Remaining < WarningPeriod && f.Observed >= warnObserved
	}
	return f
}

// notable returns the largest topics, followed by the fastest growing ones that are not among them.
// It reorders topics.
func notable(topics []TopicUsage) []TopicUsage {
	bySize := func(a, b TopicUsage) int { return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Topic, b.Topic)) }
	byGrowth := func(a, b TopicUsage) int { return cmp.Or(cmp.Compare(b.BytesPerDay, a.BytesPerDay), bySize(a, b)) }
	listed := min(topicsListed, len(topics))

	slices.SortFunc(topics, bySize)
	chosen := slices.Clone(topics[:listed])

	slices.SortFunc(topics, byGrowth)
	for _, t := range topics[:listed] {
		if t.BytesPerDay > 0 && !slices.Contains(chosen, t) {
			chosen = append(chosen, t)
		}
	}
	slices.SortFunc(chosen, bySize)
	return chosen
}

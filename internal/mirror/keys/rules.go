package keys

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The settings that say what a record's key is.
var keySourceSettings = []string{settings.KeyBySetting, "dedup.header", settings.KeyHeaderMatchSetting}

// partition is what both clusters say about a partition. The source was read first.
type partition struct {
	topic *Topic
	// source is nil if it has no keys.
	source *wire.KeyCoverage
	mirror wire.KeyCoverage
	// inWindow is the mirror's first offset whose timestamp is within the window, or -1.
	inWindow batch.Offset
}

// lack says why a mirror lacks keys. The zero value means that it has all.
type lack int

const (
	lackSettings lack = iota + 1 // its leader does not have the topic's settings yet
	lackUnread                   // it has yet to learn them
	lackVersion                  // it could learn them at a newer cluster version
	lackRoom                     // it has evicted them
	lackRecords                  // it does not have their records
)

// finding is the result for one partition.
type finding struct {
	lack lack
	// from is the offset from which the mirror must learn keys, with lackUnread.
	from batch.Offset
}

// selects reports whether a partition takes the keys of records as k does.
func selects(c *wire.KeyCoverage, k settings.Keys) bool {
	return int(c.By) == k.By && (k.By != settings.KeyByHeader || c.Header == k.Header && c.IgnoreCase == k.IgnoreCase)
}

// hasSameKeys reports whether the source has keys of the mirror's kind.
func (p *partition) hasSameKeys() bool { return p.source != nil && selects(p.source, p.topic.Settings) }

// needsWindow reports whether an override asks for keys that the source does not have. Only the
// records' timestamps then say which are within the window.
func (p *partition) needsWindow() bool {
	m := &p.mirror
	if m.Expired || m.Floor <= m.LogStart {
		return false
	}
	if !p.hasSameKeys() {
		return p.topic.overrides(keySourceSettings...)
	}
	return p.topic.overrides(settings.KeyWindowSetting) && m.WindowMillis > p.source.WindowMillis
}

// missing returns a lower bound on the source's keys that the mirror lacks, apart from those that it
// has yet to copy or has let expire.
func (p *partition) missing() int64 {
	s, m := p.source, &p.mirror
	missing := s.Held - m.Held - int64(max(s.End-m.End, 0))
	if m.Expired {
		missing -= int64(max(m.Floor-s.Floor, 0))
	}
	return missing
}

// wantedFloor returns the offset from which the mirror must have all keys.
//
// That is not below the source's key floor. A key from before dedup.by was set would make the promoted
// topic drop a record that the source would have stored.
func (p *partition) wantedFloor() batch.Offset {
	floor := p.mirror.Floor
	if p.inWindow >= 0 {
		floor = min(floor, p.inWindow)
	}

	if p.hasSameKeys() && p.source.Held > 0 && !p.mirror.Expired {
		floor = min(floor, p.source.Floor)
	}
	return floor
}

// judge returns what the mirror lacks.
func (p *partition) judge() finding {
	m := &p.mirror
	want := p.topic.Settings

	if !selects(m, want) || time.Duration(m.WindowMillis)*time.Millisecond != want.Window || m.Max != want.Max {
		return finding{lack: lackSettings}
	}

	from := max(p.wantedFloor(), m.LogStart)
	unread := from < m.Floor
	lacksKeys := p.hasSameKeys() && p.missing() > 0

	switch {
	case m.Full && lacksKeys && m.Max < p.source.Max:
		return finding{lack: lackRoom}
	case m.Full:
		// The source evicts at the same limit, only at slightly other offsets.
		return finding{}
	case unread && !m.Learns:
		return finding{lack: lackVersion}
	case unread:
		return finding{lack: lackUnread, from: from}
	case lacksKeys:
		return finding{lack: lackRecords}
	}
	return finding{}
}

func (t *Topic) overrides(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(t.Overridden, name) })
}

package keys

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

func TestJudge(t *testing.T) {
	// The source has the keys of the offsets 10 to 99, and the mirror only those from 40 on.
	example := func() *partition {
		counts := wire.KeyCounts{Floor: 10, End: 100, Held: 90, WindowMillis: 3600_000, Max: 1000, By: settings.KeyByKey, Learns: true}
		p := &partition{
			topic:    &Topic{Settings: settings.Keys{By: settings.KeyByKey, Window: time.Hour, Max: 1000}},
			source:   &wire.KeyCoverage{KeyCounts: counts},
			mirror:   wire.KeyCoverage{KeyCounts: counts},
			inWindow: -1,
		}
		p.mirror.Floor = 40
		p.mirror.Held = 60
		return p
	}

	tests := map[string]struct {
		change func(*partition)
		want   finding
	}{
		"higher floor":          {func(*partition) {}, finding{lackUnread, 10}},
		"some records deleted":  {func(p *partition) { p.mirror.LogStart = 20 }, finding{lackUnread, 20}},
		"all records deleted":   {func(p *partition) { p.mirror.LogStart = 40 }, finding{lack: lackRecords}},
		"records never copied":  {func(p *partition) { p.mirror.Floor = 0 }, finding{lack: lackRecords}},
		"only behind":           {func(p *partition) { p.mirror.Floor, p.mirror.End = 0, 70 }, finding{}},
		"expired":               {func(p *partition) { p.mirror.Expired = true }, finding{}},
		"expired, with a hole":  {func(p *partition) { p.mirror.Expired, p.mirror.Held = true, 59 }, finding{lack: lackRecords}},
		"at the source's limit": {func(p *partition) { p.mirror.Full = true }, finding{}},
		"at a lower limit":      {func(p *partition) { p.mirror.Full, p.source.Max = true, 2000 }, finding{lack: lackRoom}},
		"cluster version 4":     {func(p *partition) { p.mirror.Learns = false }, finding{lack: lackVersion}},
		"settings under way":    {func(p *partition) { p.topic.Settings.Window *= 2 }, finding{lack: lackSettings}},
		"source without keys":   {func(p *partition) { p.source.Held = 0 }, finding{}},
		"source just changed":   {func(p *partition) { p.source.By = settings.KeyByContent }, finding{}},
		"override":              {func(p *partition) { p.source, p.inWindow = nil, 25 }, finding{lackUnread, 25}},
	}
	for name, test := range tests {
		p := example()
		test.change(p)
		if got := p.judge(); got != test.want {
			t.Errorf("%s: finding = %+v, want %+v", name, got, test.want)
		}
	}
}

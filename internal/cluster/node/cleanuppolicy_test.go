package node

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

func TestCompactionSettingsReachPartitions(t *testing.T) {
	broker := settings.Defaults().With(map[string]string{
		"log.cleanup.policy": "compact", "log.retention.ms": "7", "log.retention.bytes": "8",
		"log.cleaner.delete.retention.ms": "1000", "log.cleaner.min.compaction.lag.ms": "2000",
		"log.cleaner.max.compaction.lag.ms": "3000", "log.cleaner.min.cleanable.ratio": "0.25",
	})
	of := func(name string, own metadata.Settings) *partition.Settings {
		return partitionSettings(topicSettings(broker, &metadata.Topic{Name: name, Settings: own}))
	}
	want := partition.Compaction{
		Compact: true, NoDelete: true, DeleteRetention: time.Second, MinLag: 2 * time.Second, MaxLag: 3 * time.Second, MinDirtyRatio: 0.25,
	}
	if got := of("t", nil).Compaction; got != want {
		t.Errorf("broker settings: got %+v, want %+v", got, want)
	}
	want.DeleteRetention, want.MinLag, want.MaxLag, want.MinDirtyRatio = 0, time.Minute, time.Minute, 1
	own := metadata.Settings{"delete.retention.ms": "0", "min.compaction.lag.ms": "60000", "min.cleanable.dirty.ratio": "1.0"}
	if got := of("t", own).Compaction; got != want {
		t.Errorf("topic settings: got %+v, want %+v", got, want)
	}
	for policy, want := range map[string]struct{ compact, deletes bool }{
		"": {}, "compact": {true, false}, "delete": {false, true}, "compact,delete": {true, true}, "delete,compact": {true, true},
	} {
		s := of("t", metadata.Settings{"cleanup.policy": policy})
		if s.Compaction.Compact != want.compact || s.Compaction.NoDelete == want.deletes ||
			(s.Retention >= 0) != want.deletes || (s.RetentionBytes >= 0) != want.deletes {
			t.Errorf("cleanup.policy=%s: got %+v, want %+v", policy, s, want)
		}
	}
	if got := of(metadata.OffsetsTopic, nil).Compaction; got.Compact || got.NoDelete {
		t.Errorf("%s inherits the broker's policy: %+v", metadata.OffsetsTopic, got)
	}
}

package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// Corruption that clients hit repeatedly is logged once per location, up to a limit.
func TestCorruptionIsLoggedOncePerLocation(t *testing.T) {
	t.Parallel()
	var logs logtest.Buffer
	h := corruptionLog{logger: logs.Logger()}
	for range 3 {
		for place := range maxCorruptionLogs + 5 {
			h.report(fmt.Errorf("byte %d", place))
		}
	}
	if got := logs.Count("level=ERROR"); got != maxCorruptionLogs {
		t.Errorf("%d lines, want %d", got, maxCorruptionLogs)
	}
}

// Neither hung jobs of other kinds nor the slow reads of many other partitions delay a lookup.
func TestKeyLookupsWaitForNoOtherJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, hung := &keyHost{keys: new(keyWork)}, make(chan struct{})
		h.keys.init(1<<20, memlimit.Plan{}, nil)
		for _, kind := range []keydedup.Job{keydedup.JobMerge, keydedup.JobFlush, keydedup.JobRewrite, keydedup.JobLookup} {
			for range 100 {
				h.RunKeyJob(kind, func() { <-hung })
			}
		}
		h.RunKeyJob(keydedup.JobLookup, func() { close(hung) }) // or else the test deadlocks
		h.keys.close()
	})
}

func TestUnknownOutcomeIsRetriedUpToALimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		unknown, attempts int
		then, want        error
	}{
		{0, 1, nil, nil},
		{1, 2, context.Canceled, context.Canceled},
		{unknownOutcomesMax - 1, unknownOutcomesMax, nil, nil},
		{unknownOutcomesMax, unknownOutcomesMax, nil, controller.ErrOutcomeUnknown},
	} {
		attempts := 0
		err := repeatWhileUnknown(t.Context(), func(context.Context) error {
			if attempts++; attempts <= test.unknown {
				return fmt.Errorf("record static settings: %w", controller.ErrOutcomeUnknown)
			}
			return test.then
		})
		if !errors.Is(err, test.want) || attempts != test.attempts {
			t.Errorf("%d unknown outcomes: %v after %d attempts, want %v after %d", test.unknown, err, attempts, test.want, test.attempts)
		}
	}
}

// A node's default cleanup policy changes nothing about the keys of a topic.
func TestKeysOverrideAnInheritedCompaction(t *testing.T) {
	for policy, deletes := range map[string]bool{"compact": false, "compact,delete": true} {
		broker := settings.Defaults().With(map[string]string{"log.cleanup.policy": policy})
		for by, compacts := range map[string]bool{"header": true, "key": false, "content": false} {
			v := topicSettings(broker, &metadata.Topic{Name: "t", Settings: metadata.Settings{"dedup.by": by}})
			if c := compaction(v); v.Keys.By == settings.KeyByNone || c.Compact != compacts || c.NoDelete == deletes {
				t.Errorf("dedup.by=%s under log.cleanup.policy=%s: %+v and %+v", by, policy, v.Keys, c)
			}
		}
	}
	if v := topicSettings(settings.Defaults(), &metadata.Topic{Name: metadata.OffsetsTopic, Settings: metadata.Settings{"dedup.by": "key"}}); v.Keys.By != settings.KeyByNone {
		t.Errorf("%s has idempotency keys: %+v", metadata.OffsetsTopic, v.Keys)
	}
}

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

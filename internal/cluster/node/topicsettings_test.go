package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// alterTopic sets NAME=VALUE overrides in their stored form.
func alterTopic(t *testing.T, n *Node, topic *metadata.Topic, assignments ...string) {
	t.Helper()
	change := metadata.Change{Set: metadata.Settings{}}
	for _, a := range assignments {
		name, value, _ := strings.Cut(a, "=")
		settings.Store(change.Set, name, value)
	}
	if err := n.AlterTopic(t.Context(), topic, change); err != nil {
		t.Fatal(err)
	}
}

func TestCompressionSettingsReachPartitionStatus(t *testing.T) {
	t.Parallel()
	n := open(t, memfs.New(), 1)
	defer closeNode(t, n)
	topic := create(t, n, "payments", 1)
	replica, _ := n.Partition(topic.ID, 0)
	alterTopic(t, n, topic, "compression.gzip.level=2", "compression.lz4.level=17", "compression.zstd.level=-7")
	for name, want := range map[string]partition.Compression{
		"producer": {}, "uncompressed": {Enforced: true}, "gzip": {Enforced: true, Codec: 1, Level: 2},
		"snappy": {Enforced: true, Codec: 2}, "lz4": {Enforced: true, Codec: 3, Level: 17}, "zstd": {Enforced: true, Codec: 4, Level: -7},
	} {
		alterTopic(t, n, topic, "compression.type="+name)
		if want.Enforced {
			want.MaxBatchBytes = 1048588
		}
		if got := replica.Status().Compression; got != want {
			t.Errorf("compression.type=%s: Status has %+v, want %+v", name, got, want)
		}
	}
}

func TestExtremeRetentionHasItsEffect(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		brief := config
		brief.Settings.Retention = time.Hour
		n := openWith(t, memfs.New(), brief)
		defer closeNode(t, n)
		for i, c := range []struct {
			set     []string
			after   time.Duration
			deleted bool
		}{
			{[]string{"retention.ms=9223372036854775807", "segment.ms=9223372036854775807", "retention.bytes=-9"}, 3 * time.Hour, false},
			{[]string{"retention.ms=0"}, 10 * time.Minute, true},
			{[]string{"retention.ms=-1", "retention.bytes=0"}, 10 * time.Minute, true},
		} {
			topic := create(t, n, string(rune('a'+i)), 1)
			alterTopic(t, n, topic, c.set...)
			if a := produceAt(t, n, topic, 0, 1<<40, 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			advance(c.after)
			if replica, _ := n.Partition(topic.ID, 0); (replica.Status().LogStart == 1) != c.deleted {
				t.Errorf("%v: log start offset = %d, want deleted = %v", c.set, replica.Status().LogStart, c.deleted)
			}
		}
	})
}

func TestLimitsForClientsDoNotApplyToOffsetsTopic(t *testing.T) {
	t.Parallel()
	strict := config
	strict.Settings = strict.Settings.With(map[string]string{
		"message.max.bytes": "0", "log.retention.ms": "1", "log.retention.bytes": "0", "offsets.topic.num.partitions": "1",
		"log.message.timestamp.before.max.ms": "0", "log.message.timestamp.after.max.ms": "0",
	})
	n := openWith(t, memfs.New(), strict)
	defer closeNode(t, n)
	if a := produceAt(t, n, create(t, n, "payments", 1), 0, 1<<40, 0); !errors.Is(a.Err, partition.ErrTooLarge) {
		t.Errorf("batch for an ordinary topic = %+v, want ErrTooLarge", a)
	}
	offsets, err := n.OffsetsTopic(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := n.AlterTopic(t.Context(), offsets, metadata.Change{Unset: []string{"max.message.bytes"}}); err != nil {
		t.Fatal(err)
	}
	if a := produceAt(t, n, offsets, 0, 1<<40, 0); a.Err != nil {
		t.Errorf("batch for %s: %v", offsets.Name, a.Err)
	}
	if got := n.OffsetsBatchLimit(); got != 1048588 {
		t.Errorf("limit on a group's record = %d, want the default max.message.bytes", got)
	}
	if s := effectiveSettingsOf(n, offsets); s.Retention >= 0 || s.RetentionBytes >= 0 || s.TimestampBeforeMax == 0 || s.TimestampAfterMax == 0 {
		t.Errorf("settings of %s = %+v, want no retention and no timestamp limits", offsets.Name, s)
	}
}

func TestMinISRAboveReplicationFactorIsCappedWithWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const warning = `acks=all waits for all replicas" topic=payments min_insync_replicas=2147483647 replication_factor=1`
		var logs logtest.Buffer
		fs := memfs.New()
		n := openWithLog(t, fs, config, &logs)
		topic, repaired := create(t, n, "payments", 1), create(t, n, "repaired", 1)
		alterTopic(t, n, repaired, "min.insync.replicas=2")
		alterTopic(t, n, repaired, "min.insync.replicas=1")
		logs.Take()
		alterTopic(t, n, topic, "min.insync.replicas=2147483647")
		logtest.WantOnly(t, logs.Take(), "config=min.insync.replicas value=2147483647 previous=(default)", warning)
		if a := produceAt(t, n, topic, 0, 1<<40, 0); a.Err != nil {
			t.Errorf("acks=all: %v", a.Err)
		}
		closeNode(t, n)
		n = openWithLog(t, fs, config, &logs)
		defer closeNode(t, n)
		logtest.WantOnly(t, logs.Take(), warning)
	})
}

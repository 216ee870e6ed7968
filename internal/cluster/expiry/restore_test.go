package expiry_test

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// nodeSource is the backup.Source of a single node without transactions.
type nodeSource struct {
	backup.Source
	node *nodetest.Node
}

func (s nodeSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return s.node.ReadMetadata(ctx, a)
}

func (s nodeSource) DescribeLog(ctx context.Context, _ int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return s.node.DescribeLog(ctx, a)
}

func (s nodeSource) ReadLog(ctx context.Context, _ int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return s.node.ReadLog(ctx, a)
}

// restore replaces the node with its backup. An outage passes before the restore, and another before
// the first start.
func (s standby) restore() {
	disk := memfs.New()
	_, err := backup.Run(s.T.Context(), backup.Options{
		FS: disk, Dir: "backup", Source: nodeSource{node: s.Node(1)}, Timeout: time.Minute,
		Now: time.Now, After: time.After, Progress: &backup.Progress{},
	})
	nodetest.MustSucceed(s.T, err)
	s.Stop(1)
	nodetest.Advance(outage)

	s.SetDisk(1, memfs.New())
	_, err = backup.Restore(s.T.Context(), backup.RestoreOptions{
		BackupFS: disk, Dir: "backup", FS: s.Disk(1), Data: nodetest.Config.Dir, Random: rand.Reader, Progress: &backup.Progress{},
	})
	nodetest.MustSucceed(s.T, err)
	nodetest.Advance(outage)

	configure := s.Configure
	s.Configure = func(cfg *node.Config) {
		configure(cfg)
		cfg.Founders = nil
	}
	s.MustRestart(1)
}

func TestRestorePausesRetention(t *testing.T) {
	for name, meanwhile := range map[string]func(standby){
		"nothing happens": func(standby) {},
		"the node loses power": func(s standby) {
			s.CrashAll(true)
			s.MustRestart(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithTopic(t, 1, map[string]string{"retention.ms": periodMillis}, func(_ *testing.T, s standby) {
				s.put(0, []byte("unread"))
				s.restore()
				s.wantAfter(period/2, 0)

				meanwhile(s)
				s.wantAfter(period/2-10*time.Second, 0)
				s.wantAfter(20 * time.Second)
			})
		})
	}
}

func TestSecondRestorePausesRetentionAgain(t *testing.T) {
	runWithTopic(t, 1, map[string]string{"retention.ms": periodMillis}, func(_ *testing.T, s standby) {
		s.put(0, []byte("unread"))
		s.restore()
		s.restore()
		s.wantAfter(period-10*time.Second, 0)
		s.wantAfter(20 * time.Second)
	})
}

func TestLowerLimitsApplyAfterARestore(t *testing.T) {
	for _, limit := range []string{"retention.bytes=0", "retention.ms=1000"} {
		t.Run(limit, func(t *testing.T) {
			runWithTopic(t, 1, map[string]string{"retention.ms": periodMillis}, func(t *testing.T, s standby) {
				s.put(0, []byte("unread"))
				s.restore()
				nodetest.AlterTopic(t, s.Node(1), s.topic, limit)
				s.wantAfter(10 * time.Second)
			})
		})
	}
}

func TestTombstoneOutlastsARestore(t *testing.T) {
	runWithTopic(t, 1, compacted("delete.retention.ms"), func(_ *testing.T, s standby) {
		s.put(0, []byte("deleted"))
		s.put(0, nil)
		s.put(1, []byte("kept"))
		s.wantAfter(period/2, 1, 2)

		s.restore()
		s.wantAfter(period-10*time.Second, 1, 2)
		s.wantAfter(20*time.Second, 2)
	})
}

func TestReplacedValueOutlastsARestore(t *testing.T) {
	runWithTopic(t, 1, compacted("min.compaction.lag.ms"), func(_ *testing.T, s standby) {
		s.put(0, []byte("replaced"))
		s.put(0, []byte("kept"))

		s.restore()
		s.wantAfter(period-10*time.Second, 0, 1)
		s.wantAfter(20*time.Second, 1)
	})
}

package mirror_test

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// keyRunLosses are the ways in which an operator gives up a standby's corrupt key runs.
var keyRunLosses = map[string]struct {
	nodes int
	lose  func(*site)
}{
	"accept-loss":   {1, (*site).acceptLossOfKeyRuns},
	"restore":       {1, (*site).restoreWithoutKeyRuns},
	"lost majority": {3, (*site).recoverWithoutKeyRuns},
}

// corruptKeyRuns flips a bit in each key run below a directory.
func (s *site) corruptKeyRuns(fs vfs.FS, dir string) {
	s.t.Helper()
	names, _ := fs.List(dir) // a file has none
	for _, name := range names {
		if name = filepath.Join(dir, name); strings.HasSuffix(name, ".keys") {
			nodetest.RewriteFile(s.t, fs, name, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
		} else {
			s.corruptKeyRuns(fs, name)
		}
	}
}

func (s *site) acceptLossOfKeyRuns() {
	s.corruptKeyRuns(s.Config(1).FS, s.Config(1).Dir)

	// No file has a payment with this offset, so only the key runs are corrupt.
	if loss := s.giveUp(0, ".log").Partition.Loss; loss.Records() > 0 || fmt.Sprint(loss.Keys) != "[{0 10}]" {
		s.t.Fatalf("loss = %+v, want only the keys below offset 10", loss)
	}
}

func (s *site) restoreWithoutKeyRuns() {
	disk := s.backUp()
	s.corruptKeyRuns(disk, "/backup")

	planned, err := backup.Restore(s.t.Context(), backup.RestoreOptions{
		BackupFS: disk, Dir: "/backup", SkipCorrupt: true, DryRun: true, Progress: &backup.Progress{},
	})
	s.must(err)

	restored := s.restore(disk, backup.RestoreOptions{SkipCorrupt: true})
	if lost := restored.ForgottenKeys; fmt.Sprint(lost) != "[{pay 0 0 10}]" {
		s.t.Fatalf("the restore forgot the keys %v, want those below offset 10", lost)
	}
	if named := planned.ForgottenKeys; len(named) != 1 || named[0].From != 0 || named[0].To < 10 {
		s.t.Fatalf("the dry run names the keys %v, want at least those below offset 10", named)
	}
	s.connect()
}

func (s *site) recoverWithoutKeyRuns() {
	s.StopAll()
	cfg := s.Config(1)
	s.corruptKeyRuns(cfg.FS, cfg.Dir)

	boot, err := broker.BootID()
	s.must(err)
	env := offline.Env{FS: cfg.FS, Boot: boot}
	_, err = offline.RecoverMetadata(s.t.Context(), env, cfg.Dir, []int32{2, 3}, func(offline.MetadataRecovery) error { return nil })
	s.must(err)

	s.addresses = s.addresses[:1]
	s.Restart(1)
	s.connect()
	s.await(func() string {
		if _, err := callNode(s.t.Context(), s, adminapi.Recover, nodetest.Lose(2, 3)); err != nil {
			return err.Error()
		}
		return ""
	})

	// No mirror can be sealed until the leases of the lost nodes have expired.
	s.pause(time.Minute)
}

// loseLearnedKeys returns a source with ten payments, and a standby that has lost their keys.
func (w *world) loseLearnedKeys(nodes int, lose func(*site)) (source, standby *site) {
	source, standby = w.startSite(1), w.startSite(nodes)
	source.createTopic("pay", 1, "segment.bytes=65536")
	c := w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Interval = 5 * time.Second })

	// The payments overtake the setting, so the standby's log has no keys frames for them.
	source.alterTopic("pay", "dedup.by=key")
	source.pay(0, 10)
	c.checkpoint()
	c.checkpoint()

	// A new segment brings a snapshot. Without it, a restart would learn the keys from the log
	// again.
	for _, key := range []string{"large", "larger"} {
		value := make([]byte, 64<<10)
		rand.Read(value)
		source.send(source.Kafka, &kgo.Record{Topic: "pay", Key: []byte(key), Value: value})
	}
	c.checkpoint()
	c.stop()

	lose(standby)
	return source, standby
}

func TestMirrorLearnsKeysThatWereGivenUp(t *testing.T) {
	for name, loss := range keyRunLosses {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(_ *testing.T, w *world) {
				source, standby := w.loseLearnedKeys(loss.nodes, loss.lose)

				w.startCaughtUp(source, standby, rarely)
				standby.wantDifferences("pay")
				w.force(standby)
				standby.wantPaid(0, 10, 0)
			})
		})
	}
}

func TestForcedPromotionListsKeysThatWereGivenUp(t *testing.T) {
	for name, loss := range keyRunLosses {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				_, standby := w.loseLearnedKeys(loss.nodes, loss.lose)
				wantText(t, "differences", fmt.Sprint(w.force(standby).Differences), "keys: mirror pay no longer has all idempotency keys")
			})
		})
	}
}

// The log cannot restore learned keys, so closing the only replica for that would only stop the mirror.
func TestMirrorCopiesOnWithCorruptLearnedKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var logs logtest.Buffer
		source, standby := w.loseLearnedKeys(1, func(s *site) {
			s.Stop(1)
			cfg := s.Config(1)
			s.corruptKeyRuns(cfg.FS, cfg.Dir)
			cfg.Settings["log.scrub.interval.ms"] = "5000"
			cfg.Logger = logs.Logger()
			s.Restart(1)
			s.connect()
		})

		w.pause(time.Minute)
		if logs.Count("scrubber found corruption") == 0 || logs.Count("writes are rejected") > 0 {
			t.Fatalf("want the scrubber to find the run, and the replica to stay writable:\n%s", &logs)
		}

		source.pay(10, 12)
		w.startCaughtUp(source, standby, rarely)
		standby.wantCopyOf(source, "pay")
	})
}

package mirror_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// startLossTest returns two clusters, whose segments roll after some seconds. The source has the empty
// topic "pay".
func (w *world) startLossTest(settings ...string) (source, standby *site) {
	often := brokertest.Settings("log.retention.check.interval.ms=1000", "log.cleaner.backoff.ms=1000")
	source, standby = w.startSite(1, often), w.startSite(1, often)
	source.createTopic("pay", 1, append(settings, "segment.ms=20000")...)
	return source, standby
}

func paymentAt(offset int) string { return fmt.Sprintf("payment-%04d", offset) }

// producePayments writes one batch for each offset.
func (s *site) producePayments(first, next int) {
	s.t.Helper()
	for offset := first; offset < next; offset++ {
		s.produce("pay", 0, paymentAt(offset))
	}
}

// filesWith returns the files that have a payment and whose names end in suffix.
func (s *site) filesWith(offset int, suffix string) (found []string) {
	s.t.Helper()
	cfg := s.Config(1)
	groups := filepath.Join(cfg.Dir, nodetest.GroupsName)
	dirs, err := cfg.FS.List(groups)
	s.must(err)

	for _, dir := range dirs {
		names, err := cfg.FS.List(filepath.Join(groups, dir))
		s.must(err)
		for _, name := range names {
			name = filepath.Join(groups, dir, name)
			if strings.HasSuffix(name, suffix) && bytes.Contains(nodetest.Content(s.t, cfg.FS, name), []byte(paymentAt(offset))) {
				found = append(found, name)
			}
		}
	}
	return found
}

// giveUp corrupts a payment in the files with a suffix, and runs accept-loss.
func (s *site) giveUp(offset int, suffix string) offline.DiscardPlan {
	s.t.Helper()
	s.Stop(1)
	cfg := s.Config(1)
	for _, name := range s.filesWith(offset, suffix) {
		nodetest.RewriteFile(s.t, cfg.FS, name, func(b []byte) []byte {
			return bytes.ReplaceAll(b, []byte(paymentAt(offset)), []byte("corrupt data"))
		})
	}

	boot, err := broker.BootID()
	s.must(err)
	plan, err := offline.DiscardCorrupt(offline.Env{FS: cfg.FS, Boot: boot}, cfg.Dir, "pay", 0, nodetest.Confirmed, nodetest.Confirmed)
	s.must(err)

	s.Restart(1)
	s.connect()
	return plan
}

// giveUpThrough loses the beginning of the log, for which the corrupt batch must be in a sealed segment.
func (s *site) giveUpThrough(offset int) {
	s.t.Helper()
	s.pause(30 * interval)
	if loss := s.giveUp(offset, ".log").Partition.Loss; int(loss.Head.Next) != offset+1 || loss.Truncates {
		s.t.Fatalf("loss = %+v, want the offsets through %d", loss, offset)
	}
}

func (s *site) wantRecords(start int64, count int) {
	s.t.Helper()
	if l := s.logs("pay")[0]; l.start != start || len(l.records) != count {
		s.t.Fatalf("the log starts at %d with %d records, want %d and %d", l.start, len(l.records), start, count)
	}
}

// wantLosses requires one records difference for each text.
func wantLosses(t *testing.T, got []adminapi.Difference, texts ...string) {
	t.Helper()
	matches := func(d adminapi.Difference, text string) bool {
		return d.Kind == adminapi.RecordsDiffer && strings.Contains(d.Text, text)
	}
	if !slices.EqualFunc(got, texts, matches) {
		t.Fatalf("differences = %v, want those of records with %q", got, texts)
	}
}

func TestMirrorKeepsWhatTheSourceGivesUp(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 1000)
		source.commit("billing", "pay", 100)
		source.commit("audit", "pay", 900)
		c := w.startCaughtUp(source, standby)

		source.giveUpThrough(712)
		c.checkpoint()
		source.wantRecords(713, 287)
		standby.wantRecords(0, 1000)

		// accept-loss has moved the group that was in the lost records.
		standby.wantOffsets("billing", "pay/0@713")
		wantText(t, "log", c.log.String(), "group moves past records that only the mirror has", "billing")
		if strings.Contains(c.log.String(), "audit") {
			t.Fatal("the log names a group that had read the lost records")
		}

		c.stop()
		w.startCaughtUp(source, standby)
		wantLosses(t, standby.status("pay").Differences)

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "0 to 712 of partition 0, which the mirror keeps", "skipped the offsets 100 to 712")
		standby.wantRecords(0, 1000)
	})
}

func TestKeptRecordsGoWhenTheSourceDeletesThem(t *testing.T) {
	for name, deleteAll := range map[string]func(*site){
		"DeleteRecords": func(source *site) { source.deleteRecords("pay", 10) },
		"retention":     func(source *site) { source.alterTopic("pay", "retention.ms=1000") },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startLossTest()
				source.producePayments(0, 20)
				c := w.startCaughtUp(source, standby)
				source.giveUpThrough(9)

				// An erasure reaches the mirror although the source has nothing left to delete.
				source.deleteRecords("pay", 4)
				c.checkpoint()
				standby.wantRecords(4, 16)
				wantText(t, "warning", standby.status("pay").Warning, "4 to 9")

				deleteAll(source)
				w.pause(3 * interval)
				c.checkpoint()
				standby.wantCopyOf(source, "pay")
				if status := standby.status("pay"); status.Warning != "" || len(status.Differences) > 0 {
					t.Fatalf("status = %+v, want no warning and no difference", status)
				}
			})
		})
	}
}

func TestRecordsGivenUpBeforeTheirCopyAreADifference(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const missed = "given up the offsets 5 to 9 before all of them were copied"
		source, standby := w.startLossTest()
		source.producePayments(0, 5)
		c := w.startCaughtUp(source, standby)
		c.stop()
		source.producePayments(5, 20)
		source.giveUpThrough(9)

		// The second copier finds the checkpoint beyond the loss.
		for range 2 {
			c = w.startCaughtUp(source, standby)
			c.checkpoint()
			c.stop()
			wantLosses(t, standby.status("pay").Differences, missed)
		}
		standby.wantRecords(0, 15)

		w.startCopier(source, standby)
		w.wantNotReady(source, standby, missed)
		report, err := w.promote(w.config(source, standby), mirror.Promotion{Accept: []adminapi.DifferenceKind{adminapi.RecordsDiffer}})
		w.must(err)
		wantLosses(t, report.Differences, missed)
		standby.wantRecords(0, 15)
	})
}

func TestLossDuringACheckpointIsADifference(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 5)
		c := w.startCaughtUp(source, standby)
		c.stop()
		source.producePayments(5, 20)

		// The copier reads the source's offsets, and then waits for records that it cannot fetch.
		var repaired atomic.Bool
		c = w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Interval = 60 * interval
			cfg.Source = append(cfg.Source, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.Fetch && !repaired.Load() {
					return errors.New("the link is down")
				}
				return nil
			}))
		})
		source.giveUpThrough(9)
		repaired.Store(true)

		c.checkpoint()
		wantLosses(t, standby.status("pay").Differences, "given up the offsets 5 to 9")
	})
}

func TestRecordsCopiedAfterTheLastCheckpointAreNotMissed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 5)
		c := w.startCopier(source, standby, func(cfg *mirror.Config) { cfg.Interval = 1000 * interval })
		c.await(func() string { return map[bool]string{false: "no checkpoint"}[c.Progress().Checkpoints > 0] })
		source.producePayments(5, 20)
		c.reaches("pay", 0, 20)
		c.stop()

		source.giveUpThrough(9)
		w.startCaughtUp(source, standby)
		wantLosses(t, standby.status("pay").Differences)
		standby.wantRecords(0, 20)
	})
}

func TestMirrorThatIsNewerThanALossIsHealthy(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 20)
		source.giveUpThrough(9)

		c := w.startCaughtUp(source, standby)
		c.checkpoint()
		if status := standby.status("pay"); status.Warning != "" || len(status.Differences) > 0 {
			t.Fatalf("status = %+v, want no warning and no difference", status)
		}
		w.wantPromotionSucceeds(w.config(source, standby))
	})
}

func TestMirrorKeepsAHoleOfACompactedSource(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest("cleanup.policy=compact", "max.compaction.lag.ms=1000", "min.cleanable.dirty.ratio=0")

		// The large records keep the others out of the corrupt block.
		incompressible := make([]byte, 70<<10)
		_, _ = rand.NewChaCha8([32]byte{}).Read(incompressible)
		large := string(incompressible)
		source.producePayments(0, 5)
		source.produce("pay", 0, "first"+large, paymentAt(6), "second"+large)
		source.producePayments(8, 12)
		c := w.startCaughtUp(source, standby)
		w.pause(30 * interval)

		loss := source.giveUp(6, ".prefix").Partition.Loss
		if len(loss.Gaps) != 1 || loss.Gaps[0].First == 0 || loss.Gaps[0].Next == 12 {
			t.Fatalf("loss = %+v, want one hole", loss)
		}
		source.producePayments(12, 13)
		c.checkpoint()

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		wantText(t, "warnings", fmt.Sprint(report.Warnings), fmt.Sprintf("%d to %d of partition 0", loss.Gaps[0].First, loss.Gaps[0].Next-1))
		standby.wantRecords(0, 13)
	})
}

func TestMirrorKeepsAnEndThatTheSourceGivesUp(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 20)
		source.commit("billing", "pay", 18)
		c := w.startCaughtUp(source, standby)

		source.giveUp(15, ".log")
		source.wantRecords(0, 15)
		c.heldBack("the source has lost records")
		standby.wantRecords(0, 20)
		standby.wantOffsets("billing", "pay/0@18")
	})
}

func TestRecordsThatTheStandbyGivesUpAreADifference(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startLossTest()
		source.producePayments(0, 20)
		c := w.startCaughtUp(source, standby)

		standby.giveUpThrough(9)
		c.checkpoint()
		wantLosses(t, c.Progress().Differences, "pay/0 lacks the offsets 0 to 9")
		wantLosses(t, standby.status("pay").Differences, "pay/0 lacks the offsets 0 to 9")
		w.wantNotReady(source, standby, "pay/0 lacks the offsets 0 to 9")

		source.deleteRecords("pay", 4)
		c.checkpoint()
		wantLosses(t, standby.status("pay").Differences, "pay/0 lacks the offsets 4 to 9")

		source.deleteRecords("pay", 10)
		c.checkpoint()
		c.stop()
		wantLosses(t, w.force(standby).Differences)
	})
}

func TestLossesOfTheStandbyShowWithoutACopier(t *testing.T) {
	start := func(w *world) *site {
		source, standby := w.startLossTest()
		source.producePayments(0, 20)
		w.startCaughtUp(source, standby).stop()
		source.StopAll()
		return standby
	}

	t.Run("beginning", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world) {
			standby := start(w)
			standby.giveUpThrough(9)
			wantLosses(t, standby.status("pay").Differences, "pay/0 lacks the offsets 0 to 9")
			wantLosses(t, w.force(standby).Differences, "pay/0 lacks the offsets 0 to 9")
		})
	})

	t.Run("end", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world) {
			standby := start(w)
			standby.giveUp(15, ".log")
			standby.wantRecords(0, 15)
			if status := standby.status("pay"); status.Checkpoint != nil {
				t.Errorf("status = %+v, want no checkpoint", status)
			}

			report := w.force(standby)
			if !report.Checkpoint.IsZero() {
				t.Errorf("checkpoint = %v, want none", report.Checkpoint)
			}
			wantText(t, "warnings", fmt.Sprint(report.Warnings), "has lost records of its last checkpoint")
		})
	})
}

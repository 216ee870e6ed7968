package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// A log is written as its range of offsets and its records, each as OFFSET:KEY=VALUE. So
// "[0,4) [0:a=x 1:b=y]" starts at 0, ends before 4, and has no records at the offsets 2 and 3.
// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

func TestCopierCopiesCommittedRecordsAndOffsets(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(2)
		source.produce("pay", 0, "a", "b")
		source.begin("aborted", "pay", "x", "y")(kgo.TryAbort)
		source.begin("committed", "pay", "c")(kgo.TryCommit)
		source.produce("pay", 1, "d")
		source.commit("billing", "pay", 2)
		source.commit("ahead", "pay", 1000)
		source.commit("ignored", "pay", 1)

		c := w.startCaughtUp(source, standby, selecting("", "billing|ahead"))
		standby.wantCopyOf(source, "pay")
		standby.wantLog("pay", "[0,7) [0:a=a 1:b=b 5:c=c]")
		standby.wantOffsets("ahead", "pay/0@7")
		standby.wantOffsets("ignored", "")
		standby.wantOffsets("oncemq-mirror", "pay/0@7 pay/1@1")

		committed, err := standby.Admin.FetchOffsets(t.Context(), "billing")
		w.must(err)
		if o, _ := committed.Lookup("pay", 0); o.At != 2 || o.Metadata != "note" || o.LeaderEpoch != -1 {
			t.Errorf("copied offset = %+v, want 2 with its metadata and without a leader epoch", o)
		}

		p := c.Progress()
		want := []mirror.PartitionProgress{{Topic: "pay", End: 7, SourceEnd: 7}, {Topic: "pay", Partition: 1, End: 1, SourceEnd: 1}}
		if !slices.Equal(p.Partitions, want) || p.Records != 4 || p.Bytes == 0 || p.Groups != 2 || p.Fault != "" {
			t.Errorf("progress = %+v, want 4 records, 2 groups and the partitions %+v", p, want)
		}

		_, err = source.Admin.DeleteGroup(t.Context(), "ahead")
		w.must(err)
		source.deleteRecords("pay", 1)
		c.checkpoint()
		standby.wantOffsets("ahead", "")
		standby.wantLog("pay", "[1,7) [1:b=b 5:c=c]")
	})
}

func TestCopierFollowsTopicsPartitionsAndSettings(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1, brokertest.Settings("log.retention.hours=3")), w.startSite(1)
		source.createTopic("pay", 1, "max.message.bytes=5000")
		source.createTopic("payroll", 1)

		c := w.startCopier(source, standby, selecting("pay|new", ""), func(cfg *mirror.Config) {
			cfg.Overrides = mirror.Overrides{{Values: map[string]string{"dedup.by": "key"}}}
		})
		c.checkpoint()
		if got := standby.setting("pay", "retention.ms"); got != "10800000" {
			t.Errorf("retention.ms = %s, want the source's broker default", got)
		}

		// A copier without the override must not reset it.
		c.stop()
		c = w.startCopier(source, standby, selecting("pay|new", ""))
		source.createTopic("new", 1)
		source.alterTopic("pay", "max.message.bytes=6000")
		_, err := source.Admin.UpdatePartitions(t.Context(), 3, "pay")
		w.must(err)
		source.produce("pay", 2, "a")
		source.produce("new", 0, "b")

		c.checkpoint()
		standby.wantCopyOf(source, "pay", "new")
		standby.wantStates("new:copying pay:copying")
		if got := standby.setting("pay", "max.message.bytes") + " " + standby.setting("pay", "dedup.by"); got != "6000 key" {
			t.Errorf("max.message.bytes and dedup.by = %s, want 6000 key", got)
		}

		// This AlterConfigs replaces all settings.
		altered, err := standby.Admin.AlterTopicConfigsState(t.Context(), []kadm.AlterConfig{{Name: "dedup.by", Value: new("key")}}, "pay")
		w.must(errors.Join(err, altered[0].Err))
		source.produce("pay", 0, "c")
		c.checkpoint()
		standby.wantCopyOf(source, "pay")
		if got := standby.setting("pay", "max.message.bytes"); got != "6000" {
			t.Errorf("max.message.bytes after AlterConfigs = %s, want 6000 again", got)
		}
	})
}

// A long poll returns a record at once, so no virtual time passes before the mirror has it.
func TestRecordsAreCopiedWithoutWaitingForATimer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(4)
		var fetches atomic.Int64
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Source = append(cfg.Source, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.Fetch {
					fetches.Add(1)
				}
				return nil
			}))
		})
		c.checkpoint()

		for i := range int64(5) {
			source.produce("pay", 0, "a")
			w.pause(10 * time.Millisecond)
			if end := c.Progress().Partitions[0].End; end != i+1 {
				t.Fatalf("end = %d, want %d", end, i+1)
			}
		}

		fetches.Store(0)
		w.pause(10 * time.Second)
		if n := fetches.Load(); n > 21 {
			t.Errorf("an idle copier sent %d fetches in 10 s, want one every 500 ms", n)
		}
	})
}

func TestOpenTransactionHoldsBackCheckpoint(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		source.createTopic("in", 1)
		source.createTopic("out", 1)
		source.produce("in", 0, "a", "b", "c")
		source.commit("deriver", "in", 1)
		c := w.startCaughtUp(source, standby)

		// The group must not be ahead of its output, and its old offset must keep its record.
		end := source.begin("deriver", "out", "B", "C")
		source.commit("deriver", "in", 3)
		source.deleteRecords("in", 3)
		c.heldBack("out/0: a transaction is open on the source at offset 0")
		mirrors, err := standby.Mirrors(t.Context(), "out")
		if err != nil || !mirrors[0].Checkpoints[0].Waiting {
			t.Errorf("mirrors = %+v, %v; want a checkpoint that only waits", mirrors, err)
		}
		standby.wantOffsets("deriver", "in/0@1")
		standby.wantLog("in", "[1,3) [1:b=b 2:c=c]")
		standby.wantLog("out", "[0,0) []")

		end(kgo.TryCommit)
		c.checkpoint()
		standby.wantOffsets("deriver", "in/0@3")
		standby.wantCopyOf(source, "in", "out")
	})
}

// A group writes to a new topic while the copier reads the groups.
func TestCheckpointCoversTopicCreatedAfterItsSurvey(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		source.createTopic("in", 1)
		source.produce("in", 0, "a")
		source.commit("deriver", "in", 0)

		derive := sync.OnceFunc(func() {
			source.createTopic("out", 1)
			source.produce("out", 0, "A")
			source.commit("deriver", "in", 1)
		})
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Interval = time.Hour
			cfg.Source = append(cfg.Source, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.OffsetFetch {
					derive()
				}
				return nil
			}))
		})

		w.await(func() string { return map[bool]string{false: "no checkpoint"}[c.Progress().Checkpoints == 1] })
		standby.wantOffsets("deriver", "in/0@1")
		standby.wantOffsets("oncemq-mirror", "in/0@1 out/0@1")
	})
}

// With a delay of several intervals, the mirror never reaches the latest high watermark.
func TestCheckpointsAdvanceWhileCopierLags(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.setFetchDelay(3 * interval)
		c := w.startCopier(source, standby)

		for i := range 100 {
			source.produce("pay", fmt.Sprint(i))
			w.pause(interval / 4)
		}
		if p := c.Progress(); time.Since(p.Checkpoint) > 12*interval || p.Checkpoints < 3 {
			t.Errorf("progress at %v = %+v, want recent checkpoints", time.Now(), p)
		}
	})
}

func TestTwoCopiersStoreEachRecordOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(3)
		first, second := w.startCopier(source, standby), w.startCopier(source, standby)

		for i := range 90 {
			source.produce("pay", int32(i%3), fmt.Sprint(i))
			w.pause(40 * time.Millisecond)
		}
		source.commit("billing", "pay", 30)
		first.checkpoint()
		second.checkpoint()

		standby.wantCopyOf(source, "pay")
		standby.wantOffsets("billing", "pay/0@30")
		if stored := first.Progress().Records + second.Progress().Records; stored != 90 {
			t.Errorf("the copiers have stored %d records, want 90", stored)
		}
		if log := first.log.String() + second.log.String(); strings.Contains(log, "WARN") || strings.Contains(log, "ERROR") {
			t.Errorf("a second copier is no fault, but they have logged:\n%s", log)
		}
	})
}

func TestSlowCopierDoesNotUndoALaterCheckpoint(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		release := make(chan struct{})
		slow := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Interval = time.Hour
			cfg.Timeout = time.Minute
			cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				if key == kmsg.Produce {
					<-release
				}
				return nil
			}))
		})
		w.pause(interval)

		source.commit("billing", "pay", 2)
		fast := w.startCopier(source, standby)
		fast.checkpoint()
		fast.stop()
		later := *standby.status("pay").Checkpoint

		close(release)
		w.await(func() string { return map[bool]string{false: "no checkpoint"}[slow.Progress().Checkpoints == 1] })
		standby.wantOffsets("billing", "pay/0@2")
		if got := *standby.status("pay").Checkpoint; !got.Equal(later) {
			t.Errorf("the checkpoint went from %v to %v", later, got)
		}
	})
}

func TestUnchangedOffsetsAreNotCommittedAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		var commits atomic.Int64
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, frame []byte) error {
				if key == kmsg.OffsetCommit && bytes.Contains(frame, []byte("billing")) {
					commits.Add(1)
				}
				return nil
			}))
		})
		c.checkpoint()

		commits.Store(0)
		w.pause(5 * interval)
		if got := commits.Load(); got != 0 {
			t.Errorf("%d further commits, want none", got)
		}
	})
}

func TestCopiersOfDifferentTopicsShareGroups(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		for _, topic := range []string{"a", "b"} {
			source.createTopic(topic, 1)
			source.produce(topic, 0, "x", "y")
			source.commit("shared", topic, 1)
		}
		standby.createTopic("local", 1)
		standby.commit("shared", "local", 0)
		standby.join("local-only", "local")

		a, b := w.startCopier(source, standby, selecting("a", "")), w.startCopier(source, standby, selecting("b", ""))
		a.checkpoint()
		b.checkpoint()
		standby.wantOffsets("shared", "a/0@1 b/0@1 local/0@0")

		b.stop()
		source.commit("shared", "a", 2)
		source.commit("shared", "b", 2)
		a.checkpoint()
		standby.wantOffsets("shared", "a/0@2 b/0@1 local/0@0")
		if status := standby.status("a"); status.Fault != "" {
			t.Errorf("status of the healthy mirror = %+v", status)
		}
	})
}

func TestCopiersOfDifferentClustersLeaveEachOtherAlone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		east, west, standby := w.startKafka(), w.startKafka(), w.startSite(1)
		east.createTopic("east")
		west.createTopic("west")
		east.produce("east", "a")
		west.produce("west", "b")

		first, second := w.startCopier(east, standby), w.startCopier(west, standby)
		for range 2 {
			first.checkpoint()
			second.checkpoint()
		}
		standby.wantCopyOf(east, "east")
		standby.wantCopyOf(west, "west")
	})
}

func TestManyPartitionsShareFewConnections(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		partitions := testsize.Pick[int32](60, 1100)
		source.createTopic("pay", partitions)
		var records []*kgo.Record
		for i := range partitions {
			records = append(records, &kgo.Record{Topic: "pay", Partition: i, Value: []byte("a")})
		}
		w.send(source.Kafka, records...)

		// The second copier has to check every partition's last record.
		for range 2 {
			var connections, fetches atomic.Int64
			count := w.dialer("copier", func(key kmsg.Key, _ []byte) error {
				switch key {
				case kmsg.ApiVersions:
					connections.Add(1)
				case kmsg.Fetch:
					fetches.Add(1)
				}
				return nil
			})
			c := w.startCopier(source, standby, func(cfg *mirror.Config) {
				cfg.Source = append(cfg.Source, count)
				cfg.Destination = append(cfg.Destination, count)
			})
			c.checkpoint()
			c.stop()

			if connections.Load() > 25 || fetches.Load() > 50 {
				t.Errorf("%d connections and %d fetches for %d partitions", connections.Load(), fetches.Load(), partitions)
			}
		}
		standby.wantCopyOf(source, "pay")
	})
}

func TestCopierWaitsForSelectedTopics(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafka(), w.startSite(1)
		source.createTopic("payments")
		c := w.startCopier(source, standby, selecting("pay", ""))
		c.heldBack("no topic of the source is selected")

		source.createTopic("pay")
		c.checkpoint()
		standby.wantStates("pay:copying")
	})
}

func TestRunRejectsWrongClusters(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		oncemq, kafka, old := w.startSite(1), w.startKafka(), w.startKafka()
		old.change(func() { old.metadataVersion = 9 })

		for want, cfg := range map[string]mirror.Config{
			"are the same cluster":          w.config(oncemq, oncemq),
			"the destination is not OnceMQ": w.config(oncemq, kafka),
			"needs Kafka 2.8 or later":      w.config(old, oncemq),
		} {
			c, err := mirror.NewCopier(cfg)
			w.must(err)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			wantText(t, "error of Run", fmt.Sprint(c.Run(ctx)), want)
			cancel()
		}

		_, err := mirror.NewCopier(mirror.Config{Overrides: mirror.Overrides{{Values: map[string]string{"dedup.by": "luck"}}}})
		wantText(t, "error of NewCopier", fmt.Sprint(err), "dedup.by")
	})
}

func TestDestinationThatCannotDescribePromotionsIsTooOld(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		cfg := w.config(w.startSite(1), w.startSite(1))
		cfg.Destination = append(cfg.Destination, w.dialer("copier", func(_ kmsg.Key, frame []byte) error {
			if at := bytes.Index(frame, []byte(adminapi.DescribePromotions)); at >= 0 {
				frame[at] = 'x'
			}
			return nil
		}))

		c, err := mirror.NewCopier(cfg)
		w.must(err)
		if err := c.Run(t.Context()); !errors.Is(err, adminclient.ErrOldRelease) {
			t.Errorf("Run() = %v, want %v", err, adminclient.ErrOldRelease)
		}
	})
}

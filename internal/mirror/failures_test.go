package mirror_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// A log is written as its range of offsets and its records, each as OFFSET:KEY=VALUE. So
// "[0,4) [0:a=x 1:b=y]" starts at 0, ends before 4, and has no records at the offsets 2 and 3.
// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

// This file has the failures of a source. Those of machines are in outages_test.go.

func TestKafkaLogIsCopiedWithItsGaps(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.createTopic("empty")
		source.edit("empty", func(l *kafkaTopic) { l.Start, l.End = 1<<33, 1<<33 })
		source.edit("pay", func(l *kafkaTopic) {
			l.End = 5<<31 + 7
			l.Start = l.End + 1 // inside the first batch
			for i := range codectest.Codecs {
				l.Append(sourcelog.Plain, 1, "a", "1", "b", "2").Codec = &codectest.Codecs[i]
			}

			l.Append(sourcelog.Transactional, 2, "c", "aborted")
			l.Append(sourcelog.Transactional, 3, "c", "3", "d", "").Horizon = true
			l.Append(sourcelog.Abort, 2).Horizon = true
			l.Append(sourcelog.Commit, 3)
			l.Append(sourcelog.Plain, 1, "e", "compacted").Records = nil
			l.End += 3 << 31
			l.produce("f")
		})

		// The second copier starts behind each kind of end.
		for range 2 {
			c := w.startCaughtUp(source, standby)
			standby.wantCopyOf(source, "pay", "empty")

			for range 30 {
				source.edit("pay", func(l *kafkaTopic) { l.Append(sourcelog.Commit, 9) })
				w.pause(100 * time.Millisecond)
			}
			c.checkpoint()
			c.stop()
		}
	})
}

// divergences change a log with the records a and b, and an aborted transaction at the offsets 2
// and 3.
var divergences = map[string]struct {
	change func(*kafka, *kafkaTopic)
	want   string
}{
	"shorter log": {
		func(_ *kafka, l *kafkaTopic) { l.Truncate(1) },
		"it ends at offset 1, but the mirror at 4",
	},
	"other record": {
		func(_ *kafka, l *kafkaTopic) { l.Truncate(1); l.produce("B", "c", "d", "e") },
		"at offset 1: the records differ",
	},
	"record in the last gap": {
		func(_ *kafka, l *kafkaTopic) { l.Truncate(2); l.produce("c", "d", "e") },
		"at offset 2: it has a committed record where the mirror has none",
	},
	"aborted record": {
		func(_ *kafka, l *kafkaTopic) {
			l.Truncate(1)
			l.Append(sourcelog.Transactional, 2, "b", "b", "x", "x")
			l.Append(sourcelog.Abort, 2)
		},
		"at offset 1: one has a record, and the other a marker or an aborted record",
	},
	"gap": {
		func(_ *kafka, l *kafkaTopic) { l.Truncate(1); l.End = 4; l.produce("e") },
		"at offset 1: only the mirror has a record there",
	},
	"other topic ID": {
		func(k *kafka, l *kafkaTopic) { k.epoch--; l.id[0]++ }, // the fetches by name go on
		"recreated the topic",
	},
	"other cluster ID": {func(k *kafka, _ *kafkaTopic) { k.clusterID = "new" }, `the source has the cluster ID "new"`},
}

func (w *world) startDivergenceTest() (*kafka, *site) {
	source, standby := w.startKafkaWithPay()
	source.edit("pay", func(l *kafkaTopic) {
		l.produce("a", "b")
		l.Append(sourcelog.Transactional, 2, "x", "x")
		l.Append(sourcelog.Abort, 2)
	})
	source.commit("billing", "pay", 1)
	return source, standby
}

func TestDivergedPartitionStopsAndKeepsItsRecords(t *testing.T) {
	for name, d := range divergences {
		for _, running := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, running=%t", name, running), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					source, standby := w.startDivergenceTest()
					c := w.startCaughtUp(source, standby)

					if !running {
						c.stop()
					}
					source.elect("pay", func(l *kafkaTopic) { d.change(source, l) })
					source.commit("billing", "pay", 3)
					changed := time.Now()
					if !running {
						c = w.startCopier(source, standby)
					}

					c.heldBack(d.want)
					standby.wantLog("pay", "[0,4) [0:a=a 1:b=b]")
					standby.wantOffsets("billing", "pay/0@1")
					wantText(t, "log", c.log.String(), "partition stopped")
					if p := c.Progress().Partitions[0]; !p.Stopped {
						t.Errorf("progress = %+v, want it stopped", p)
					}
					if status := standby.status("pay"); !strings.Contains(status.Fault, d.want) || status.Checkpoint.After(changed) {
						t.Errorf("status = %+v, want the fault and the old time", status)
					}

					w.wantNotReady(source, standby, d.want)
					w.force(standby)
					standby.produce("pay", 0, "new")
					standby.wantLog("pay", "[0,5) [0:a=a 1:b=b 4:new=new]")
				})
			})
		}
	}
}

// Retention on the source removes the records that differ. Only a new mirror is a copy again.
func TestDivergenceOutlastsItsEvidence(t *testing.T) {
	for _, name := range []string{"shorter log", "other record"} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startDivergenceTest()
				c := w.startCaughtUp(source, standby)
				source.elect("pay", func(l *kafkaTopic) { divergences[name].change(source, l) })
				c.heldBack(divergences[name].want)

				source.edit("pay", func(l *kafkaTopic) {
					l.produce("f", "g", "h", "i")
					l.Start = 4
				})
				c.heldBack("had diverged")
				c.stop()

				c = w.startCopier(source, standby)
				c.heldBack("had diverged")
				w.wantNotReady(source, standby, "had diverged")
				standby.wantLog("pay", "[0,4) [0:a=a 1:b=b]")
				c.stop()

				standby.deleteTopic("pay")
				w.startCaughtUp(source, standby)
				standby.wantCopyOf(source, "pay")
			})
		})
	}
}

// The copier starts before it can read the checkpoints, as when the standby's site restarts.
func TestDivergenceOutlastsAnOutageOfTheCheckpoints(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		c := w.startCaughtUp(source, standby)
		source.elect("pay", func(l *kafkaTopic) { divergences["other record"].change(source, l) })
		c.heldBack(divergences["other record"].want)
		c.stop()

		source.edit("pay", func(l *kafkaTopic) {
			l.produce("f", "g", "h", "i")
			l.Start = 4
		})
		recovery := time.Now().Add(20 * interval)
		c = w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Destination = []kgo.Opt{standby.seeds(), w.dialer("copier", func(key kmsg.Key, frame []byte) error {
				named := bytes.Count(frame, []byte(adminapi.CheckpointGroup)) > 1 // it is also the client ID
				if key == kmsg.OffsetFetch && named && time.Now().Before(recovery) {
					return errors.New("the coordinator is down")
				}
				return nil
			})}
		})

		c.heldBack("had diverged")
		w.wantNotReady(source, standby, "had diverged")
		wantText(t, "log of the mirror", standby.logs("pay")[0].String(), "[0:a=a 1:b=b")
		if n := c.Progress().Checkpoints; n > 0 {
			t.Errorf("%d checkpoints have completed", n)
		}
	})
}

// The source's last record below the mirror's end is then the one to compare.
func TestSourceThatHasCompactedTheLastRecordIsStillCompared(t *testing.T) {
	for second, fault := range map[string]string{"b": "", "other": "at offset 1: the records differ"} {
		t.Run(second, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafka(), w.startSite(1)
				source.createTopic("table", "cleanup.policy=compact")
				source.produce("table", "a", "b", "c", "c")
				c := w.startCaughtUp(source, standby)

				source.elect("table", func(l *kafkaTopic) {
					l.Truncate(1)
					l.produce(second)
					l.End = 4
					l.produce("c")
				})
				if fault != "" {
					c.heldBack("diverged")
					wantText(t, "log", c.log.String(), fault)
					return
				}
				c.checkpoint()
				standby.wantLog("table", "[0,5) [0:a=a 1:b=b 2:c=c 3:c=c 4:c=c]")
			})
		})
	}
}

// A delayed batch from the old leader lands first. It rejects one batch of the new log but not the
// next.
func TestBatchesOfTwoCopiersAreNotMixedUnnoticed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.produce("pay", "lost")

		hold := func() (arrived, release chan struct{}, change func(*mirror.Config)) {
			arrived, release = make(chan struct{}), make(chan struct{})
			announce := sync.OnceFunc(func() { close(arrived) })
			return arrived, release, func(cfg *mirror.Config) {
				cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, _ []byte) error {
					if key == kmsg.Produce {
						announce()
						<-release
					}
					return nil
				}))
			}
		}

		oldArrived, releaseOld, holdOld := hold()
		old := w.startCopier(source, standby, holdOld)
		<-oldArrived
		source.elect("pay", func(l *kafkaTopic) { l.Truncate(0); l.produce("a", "b") })

		newArrived, releaseNew, holdNew := hold()
		c := w.startCopier(source, standby, holdNew)
		<-newArrived
		close(releaseOld)
		old.reaches("pay", 0, 1)
		old.stop()
		close(releaseNew)

		c.heldBack("at offset 0: the records differ")
		c.stop()
		w.startCopier(source, standby).heldBack("at offset 0: the records differ")
	})
}

func TestHighWatermarkThatStepsBackIsAwaited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.edit("pay", func(l *kafkaTopic) {
			l.Append(sourcelog.Transactional, 2, "a", "a")
			l.Append(sourcelog.Commit, 2)
		})
		c := w.startCaughtUp(source, standby)

		source.elect("pay", func(l *kafkaTopic) { l.codes[kmsg.ListOffsets] = kerr.OffsetNotAvailable })
		c.heldBack("OFFSET_NOT_AVAILABLE")

		// The coordinator writes the marker again, which the new leader lacks.
		source.edit("pay", func(l *kafkaTopic) {
			clear(l.codes)
			l.Truncate(1)
			l.Append(sourcelog.Commit, 7)
		})
		c.heldBack("last stable offset 0 is below the mirror's end at 2")
		source.edit("pay", func(l *kafkaTopic) { l.Append(sourcelog.Commit, 2); l.produce("b") })

		c.checkpoint()
		standby.wantCopyOf(source, "pay")
		if c.log.Count("partition stopped") > 0 {
			t.Error("the partition was stopped")
		}
	})
}

func TestReplicasThatCompactDifferentlyDoNotDiverge(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafka(), w.startSite(1)
		source.createTopic("table", "cleanup.policy=compact")
		var whole sourcelog.Batch
		source.edit("table", func(l *kafkaTopic) {
			b := l.Append(sourcelog.Plain, 1, "a", "1", "b", "1", "c", "1")
			whole = *b
			b.Records = b.Records[:1]
			b.Last = 1
			l.End = 2
		})
		c := w.startCaughtUp(source, standby)

		source.elect("table", func(l *kafkaTopic) {
			l.Batches[0] = &whole
			l.End = 3
			l.Append(sourcelog.Plain, 1, "b", "2")
		})
		c.checkpoint()
		standby.wantLog("table", "[0,4) [0:a=1 2:c=1 3:b=2]")
	})
}

func TestRecordsDeletedBeforeTheCopyAreLogged(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a")
		source.commit("billing", "pay", 1)
		c := w.startCaughtUp(source, standby)

		w.net.Isolate("copier")
		source.produce("pay", 0, "b", "c", "d")
		source.deleteRecords("pay", 3)
		w.pause(10 * time.Second)
		w.net.Reconnect("copier")

		c.checkpoint()
		standby.wantLog("pay", "[3,4) [3:d=d]")
		wantText(t, "log", c.log.String(), `WARN msg="source deleted records before they were copied" topic=pay partition=0 first_offset=1 last_offset=2`)

		want := []mirror.GroupBelowStart{{Group: "billing", Topic: "pay", Offset: 1, Start: 3}}
		if got := w.force(standby).BelowStart; !slices.Equal(got, want) {
			t.Errorf("groups below the start = %+v, want %+v", got, want)
		}
	})
}

func TestLagBeyondDeleteRetentionIsAWarning(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafka(), w.startSite(1)
		source.createTopic("table", "cleanup.policy=compact", "delete.retention.ms=60000")
		source.createTopic("idle", "cleanup.policy=compact", "delete.retention.ms=60000")
		source.createTopic("stream", "delete.retention.ms=60000")

		for _, downtime := range []time.Duration{0, 50 * time.Second, 61 * time.Second, 0} {
			warned := downtime > time.Minute || len(standby.mirrors()) > 0 && standby.status("table").Warning != ""
			source.produce("table", "a")
			source.produce("stream", "a")
			w.pause(downtime)

			c := w.startCaughtUp(source, standby)
			c.stop()
			for _, p := range c.Progress().Partitions {
				if status := standby.status(p.Topic); (status.Warning != "") != (warned && p.Topic == "table") || p.Warning != status.Warning {
					t.Fatalf("after %v without a copier: status = %+v, progress = %+v", downtime, status, p)
				}
			}
		}

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "mirror table: tombstones may be missing")
	})
}

// badBatches make the batch at offset 2 one that cannot be copied.
var badBatches = map[string]struct {
	spoil func(*sourcelog.Batch)
	want  string
}{
	"corrupt":    {corrupt(func(b []byte) []byte { b[len(b)-1]++; return b }), "crc mismatch"},
	"old format": {corrupt(func(b []byte) []byte { b[16] = 1; return b }), "older than v2"},
	"malformed records": {
		corrupt(func(b []byte) []byte { b[61] = 0x7e; return kafkatest.Seal(b) }),
		"the destination rejects it",
	},
	"rejected compression": {
		func(b *sourcelog.Batch) {
			gzip := kafkatest.Codec("gzip")
			b.Codec = &codectest.Codec{Attributes: gzip.Attributes, Pack: func(plain []byte) []byte {
				return append(gzip.Pack(plain[:3]), gzip.Pack(plain[3:])...)
			}}
		},
		"gzip",
	},
	"too large": {
		func(b *sourcelog.Batch) {
			b.Records[0].Value = strings.Repeat("x", adminapi.MirroredBytesMax)
			encoded := b.Encode()
			b.Records[0].Value = ""
			b.Corrupt = func([]byte) []byte { return encoded }
		},
		"above the limit of 67108864",
	},
	"too many keys": {
		func(b *sourcelog.Batch) {
			b.Records = nil
			for i := range int64(1<<18 + 1) {
				b.Records = append(b.Records, sourcelog.Record{Offset: b.Base + i, Key: fmt.Sprint(i)})
			}
			b.Last = b.Base + 1<<18
			encoded := b.Encode()
			b.Records = nil
			b.Corrupt = func([]byte) []byte { return encoded }
		},
		"keys",
	},
}

func corrupt(f func([]byte) []byte) func(*sourcelog.Batch) {
	return func(b *sourcelog.Batch) { b.Corrupt = f }
}

func TestBadBatchStopsOnlyItsPartition(t *testing.T) {
	for name, bad := range badBatches {
		if strings.HasPrefix(name, "too ") && testsize.Pick(true, false) {
			continue // these take seconds
		}
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafka(), w.startSite(1)
				source.createTopic("bad", "dedup.by=key")
				source.createTopic("good")
				source.edit("bad", func(l *kafkaTopic) {
					l.produce("a", "b", "c")
					bad.spoil(l.Batches[2])
					l.End = l.Batches[2].Last + 1
					l.produce("d")
				})

				c := w.startCopier(source, standby)
				w.await(func() string {
					fault := c.Progress().Fault
					return map[bool]string{false: "fault = " + fault}[strings.Contains(fault, "bad/0 is stopped: bad batch at offset 2")]
				})
				wantText(t, "fault", standby.status("bad").Fault, bad.want)
				standby.wantLog("bad", "[0,2) [0:a=a 1:b=b]")

				// An operator gives the batch up.
				source.produce("good", "x")
				c.reaches("good", 0, 1)
				source.edit("bad", func(l *kafkaTopic) { l.Start = l.End - 1 })
				c.checkpoint()
				standby.wantCopyOf(source, "bad", "good")
			})
		})
	}
}

func TestCorruptionThatTheSourceReportsStopsThePartition(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.produce("pay", "a")
		source.edit("pay", func(l *kafkaTopic) { l.codes[kmsg.Fetch] = kerr.CorruptMessage })

		c := w.startCopier(source, standby)
		c.heldBack("pay/0 is stopped: fetch offset 0 from the source: CORRUPT_MESSAGE")
		if n := c.log.Count("partition stopped"); n != 1 {
			t.Errorf("the stop was logged %d times", n)
		}

		source.edit("pay", func(l *kafkaTopic) { clear(l.codes) })
		c.checkpoint()
		wantText(t, "log", c.log.String(), "partition resumed")
	})
}

// obstacles hold back the checkpoint of the topic "pay" and the group "billing" until they are
// removed.
var obstacles = map[string]struct {
	arrange func(*kafka, *site) (remove func())
	want    string
}{
	"name is taken": {
		func(source *kafka, standby *site) func() {
			standby.createTopic("taken", 1)
			source.createTopic("taken")
			return func() { standby.deleteTopic("taken") }
		},
		"topic taken: its name is taken",
	},
	"settings of a new topic": {
		func(source *kafka, _ *site) func() {
			source.createTopic("odd", "cleanup.policy=shred")
			return func() { source.edit("odd", func(l *kafkaTopic) { clear(l.settings) }) }
		},
		"topic odd: its settings are rejected: cleanup.policy=shred",
	},
	"settings of a mirror": {
		func(source *kafka, _ *site) func() {
			source.edit("pay", func(l *kafkaTopic) { l.settings["cleanup.policy"] = new("shred") })
			return func() { source.edit("pay", func(l *kafkaTopic) { clear(l.settings) }) }
		},
		"topic pay: its settings are rejected",
	},
	"members on the standby": {
		func(_ *kafka, standby *site) func() { return standby.join("billing", "pay") },
		`group "billing" has members on the destination`,
	},
	"hidden group": {
		func(source *kafka, _ *site) func() {
			source.change(func() { source.groups["billing"].hidden = true })
			return func() { source.change(func() { source.groups["billing"].hidden = false }) }
		},
		`read the offsets of group "billing" on the source: not authorized: this needs DESCRIBE on the group`,
	},
}

func TestObstacleHoldsBackCheckpointAndPromotion(t *testing.T) {
	for name, o := range obstacles {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafkaWithPay()
				source.produce("pay", "a")
				source.commit("billing", "pay", 1)
				c := w.startCaughtUp(source, standby)

				remove := o.arrange(source, standby)
				c.heldBack(o.want)
				source.produce("pay", "b")
				c.reaches("pay", 0, 2)

				wantText(t, "fault", standby.status("pay").Fault, o.want)
				wantText(t, "log", strings.ReplaceAll(c.log.String(), `\"`, `"`), o.want)
				standby.wantOffsets("billing", "pay/0@1")
				standby.wantOffsets("oncemq-mirror", "pay/0@1")
				w.wantNotReady(source, standby, o.want)

				remove()
				c.checkpoint()
				if status := standby.status("pay"); status.Fault != "" {
					t.Errorf("status = %+v, want no fault", status)
				}
			})
		})
	}
}

func TestSourceThatReturnsAfterPromotionChangesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.produce("pay", "a")
		source.commit("billing", "pay", 0)

		// The copier's next changes are delayed until after the promotion.
		var delayed atomic.Int64
		var delay atomic.Bool
		release := make(chan struct{})
		c := w.startCopier(source, standby, func(cfg *mirror.Config) {
			cfg.Timeout = time.Minute
			cfg.Destination = append(cfg.Destination, w.dialer("copier", func(key kmsg.Key, frame []byte) error {
				if delay.Load() && (key == kmsg.Produce || key == kmsg.OffsetCommit && bytes.Contains(frame, []byte("billing"))) {
					delayed.Add(1)
					<-release
				}
				return nil
			}))
		})
		c.checkpoint()

		delay.Store(true)
		source.commit("billing", "pay", 1)
		w.await(func() string { return map[bool]string{false: "no commit"}[delayed.Load() == 1] })
		source.produce("pay", "late")
		w.pause(time.Second)

		w.force(standby)
		close(release)
		c.heldBack("its name is taken")

		standby.wantLog("pay", "[0,1) [0:a=a]")
		standby.wantOffsets("billing", "pay/0@0")
		standby.wantOffsets("oncemq-mirror", "")

		// Failing back mirrors the other way.
		standby.produce("pay", 0, "b")
		old := w.startSite(1)
		w.startCaughtUp(standby, old)
		old.wantCopyOf(standby, "pay")
	})
}

var errCut = errors.New("the test has cut the connection")

// failAfter returns a dialer whose requests all fail once n have been sent, and a function that
// reports whether that has happened.
func (w *world) failAfter(n int64, then func()) (_ kgo.Opt, failed func() bool) {
	var sent atomic.Int64
	return w.dialer("copier", func(kmsg.Key, []byte) error {
		if sent.Add(1) <= n {
			return nil
		}
		then()
		return errCut
	}), func() bool { return sent.Load() > n }
}

//go:build integration

package broker_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Acquired records are written as FIRST-LAST#DELIVERY_COUNT, so "0-4#2" is the second delivery of
// the offsets 0 to 4.

const (
	letterTopic  = "dlq.billing"
	takesLetters = "errors.deadletterqueue.group.enable=true"
	useLetters   = "errors.deadletterqueue.topic.name=" + letterTopic
	copyRecords  = "errors.deadletterqueue.copy.record.enable=true"
	waitingFor   = `oncemq_share_group_waiting_dead_letters{group="billing",partition="0",topic="payments"} `
)

// letters returns the records of a topic, by partition and offset.
func (c *shareCluster) letters(topic string) (all []*kgo.Record) {
	reader := c.client(kgo.ConsumeTopics(topic))
	defer reader.Close()
	c.poll(reader, 2*time.Second, func(r *kgo.Record) { all = append(all, r) })

	slices.SortStableFunc(all, func(a, b *kgo.Record) int { return cmp.Compare(a.Partition, b.Partition) })
	return all
}

func headerOf(r *kgo.Record, name string) (value string) {
	for _, h := range r.Headers {
		if h.Key == name {
			value = string(h.Value)
		}
	}
	return value
}

// wantLetters compares the dead letters of a topic, each as OFFSET:VALUE or OFFSET:OMISSION.
func (c *shareCluster) wantLetters(topic, want string) []*kgo.Record {
	c.t.Helper()
	letters := c.letters(topic)
	var got []string
	for _, r := range letters {
		got = append(got, fmt.Sprintf("%s:%.5s%s", headerOf(r, "__dlq.errors.offset"), r.Value, headerOf(r, "oncemq.omitted")))
	}
	if strings.Join(got, " ") != want {
		c.t.Errorf("dead letters in %s = %q, want %q", topic, got, want)
	}
	return letters
}

// work runs a share consumer for a time, and returns how often it has got each value.
func (c *shareCluster) work(d time.Duration, decide func(value string) kgo.AckStatus) map[string]int {
	worker := c.client(kgo.ShareGroup(shareGroup), kgo.ConsumeTopics(queueTopic))
	defer worker.Close()

	deliveries := map[string]int{}
	c.poll(worker, d, func(r *kgo.Record) {
		deliveries[string(r.Value)]++
		r.Ack(decide(string(r.Value)))
	})
	return deliveries
}

func rejectAll(string) kgo.AckStatus { return kgo.AckReject }

// The dead letters of partition 0 stay on their node, and those of 1 and 2 go to another.
func TestRejectedAndExhaustedRecordsOfEachCodecGetDeadLetters(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1, 2, 3}, {1, 2, 3}, {3, 1, 2}})
		c.create(letterTopic, [][]int32{{1, 2, 3}, {2, 3, 1}}, takesLetters, "dedup.by=header", "dedup.missing=reject")
		c.configureGroup(useLetters, copyRecords, "share.delivery.count.limit=2")

		// All records have the same idempotency key, which must not make their dead letters duplicates.
		wantDeliveries := map[string]int{}
		wantLetters := map[string]string{}
		padding := kgo.RecordHeader{Key: "padding", Value: make([]byte, 1000)}
		for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
			var records []*kgo.Record
			for _, fate := range []string{"accept", "reject", "release"} {
				records = append(records, payment(int32(i%3), "own", fmt.Sprint(fate, i), padding))
				records[len(records)-1].Key = []byte(fate)
			}
			c.produce(c.client(kgo.ProducerBatchCompression(codec)), records...)

			for j, r := range records {
				wantDeliveries[string(r.Value)] = max(j, 1)
				if message := []string{"", "Offset rejected by client.", "Offset delivery count exceeded the threshold."}[j]; j > 0 {
					wantLetters[string(r.Value)] = fmt.Sprintln(r.Partition%2, string(r.Key), queueTopic, r.Partition, r.Offset, shareGroup, j, message, "own")
				}
			}
		}

		deliveries := c.work(30*time.Second, func(value string) kgo.AckStatus {
			return map[string]kgo.AckStatus{"acc": kgo.AckAccept, "rej": kgo.AckReject, "rel": kgo.AckRelease}[value[:3]]
		})
		if !maps.Equal(deliveries, wantDeliveries) {
			t.Errorf("deliveries = %v, want %v", deliveries, wantDeliveries)
		}

		letters := map[string]string{}
		for _, r := range c.letters(letterTopic) {
			fields := []any{r.Partition, string(r.Key)}
			for _, name := range []string{"topic", "partition", "offset", "group", "delivery.count", "message"} {
				fields = append(fields, headerOf(r, "__dlq.errors."+name))
			}
			letters[string(r.Value)] += fmt.Sprintln(append(fields, headerOf(r, "oncemq.original.idempotency-key"))...)
		}
		if !maps.Equal(letters, wantLetters) {
			t.Errorf("dead letters = %v, want %v", letters, wantLetters)
		}

		for outcome, records := range map[string]int{"accepted": 4, "rejected": 4, "released": 4, "exhausted": 4, "dead_lettered": 8, "expired": 0} {
			c.await(c.metrics(1), fmt.Sprintf("oncemq_share_group_records_total{group=\"billing\",outcome=%q} %d\n", outcome, records))
		}
		c.await(c.metrics(3), `oncemq_share_group_lag{group="billing",partition="2",topic="payments"} 0`)

		// The series end with their group. Its dead letters and its settings stay, and so does their count.
		deleted, err := c.admin.DeleteGroup(t.Context(), shareGroup)
		c.must(cmp.Or(err, deleted.Err))
		pass(3 * time.Minute)
		const open = `oncemq_share_group_open_dead_letters{group="billing",partition="0",topic="dlq.billing"} 6` + "\n"
		if got := c.metrics(1)(); got != open+"oncemq_share_group_partitions_unlisted 0\n" {
			t.Errorf("metrics after the group's deletion:\n%s", got)
		}
	})
}

func TestMetricOfOpenDeadLettersEndsWhenItsUpdatesFail(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		const open = `oncemq_share_group_open_dead_letters{group="billing",partition="0",topic="dlq.billing"} `
		c.create(queueTopic, [][]int32{{1}})
		c.create(letterTopic, [][]int32{{1}}, takesLetters)
		c.create("retry.billing", [][]int32{{3}})
		c.configureGroup(useLetters)
		c.produceValues("a")
		c.work(10*time.Second, rejectAll)
		c.await(c.metrics(1), open+"1\n")

		c.Stop(3)
		pass(90 * time.Second)
		if got := c.metrics(1)(); strings.Contains(got, open) {
			t.Errorf("metrics while the retry topic cannot be read:\n%s\nwant no number of open dead letters", got)
		}
	})
}

func TestRecordsWaitUntilTheirDeadLetterTopicTakesThem(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.configureGroup(useLetters, copyRecords)
		c.produceValues("old", "small", strings.Repeat("x", 3000), "last")
		c.work(10*time.Second, rejectAll)

		c.await(c.logs[0].String, "the topic does not exist: create it with errors.deadletterqueue.group.enable=true")
		c.await(c.metrics(1), waitingFor+"4")
		if _, exists := c.Broker(1).Node().Topics().ByName(letterTopic); exists {
			t.Fatal("the dead-letter topic was created automatically")
		}

		var before kadm.Offsets
		before.AddOffset(queueTopic, 0, 1, -1)
		deleted, err := c.admin.DeleteRecords(t.Context(), before)
		c.must(cmp.Or(err, deleted.Error()))

		c.create(letterTopic, [][]int32{{2, 3, 1}}, "max.message.bytes=2000")
		c.await(c.logs[0].String, "does not have errors.deadletterqueue.group.enable=true")

		// The next leader finds the waiting records in the log.
		c.Stop(1)
		enable := []kadm.AlterConfig{{Name: "errors.deadletterqueue.group.enable", Value: new("true")}}
		altered, err := c.admin.AlterTopicConfigs(t.Context(), enable, letterTopic)
		c.must(err)
		c.must(altered[0].Err)
		c.await(func() string { return c.metrics(2)() + c.metrics(3)() }, waitingFor+"0")
		c.wantLetters(letterTopic, "0:deleted 1:small 2:xxxxx 3:last")
	})
}

func TestRemovingTheDeadLetterSettingResumesDelivery(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.configureGroup(useLetters, "share.partition.max.record.locks=100")
		c.produceValues(slices.Repeat([]string{"bad"}, 150)...)

		if got := c.work(20*time.Second, rejectAll)["bad"]; got != 100 {
			t.Errorf("%d deliveries while the topic is missing, want the limit of 100", got)
		}
		c.await(c.metrics(1), waitingFor+"100")

		c.configureGroup("errors.deadletterqueue.topic.name=")
		if got := c.work(20*time.Second, rejectAll)["bad"]; got != 50 {
			t.Errorf("%d deliveries without the setting, want the other 50", got)
		}
		c.await(c.metrics(1), `oncemq_share_group_lag{group="billing",partition="0",topic="payments"} 0`)
	})
}

func TestDeadLetterWhoseResponseIsLostIsStoredOnce(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		// The metadata leader can confirm its metadata without the other node.
		from := *c.Broker(1).Node().LocalQuorum().Leader
		to := from%3 + 1
		queue := c.create(queueTopic, [][]int32{{from}})
		target := c.create(letterTopic, [][]int32{{to}}, takesLetters, "dedup.by=header", "dedup.header=letter")
		c.configureGroup(useLetters)
		c.produceValues("a")
		c.heartbeat("m", 0)
		session := c.session("m", int(from), queue)
		session.wantFetch("0-0#1")

		release := c.net.Hold(c.Config(int(to)).PeerListen, c.Config(int(from)).PeerListen)
		session.acknowledge(0, share.Reject)
		c.await(c.logs[from-1].String, "failed to write a share group's dead letters")
		release()

		c.await(c.metrics(int(from)), waitingFor+"0")
		c.wantLetters(letterTopic, "0:disabled")
		if repeats := c.Broker(int(to)).Node().KeyCounts(target.ID, 0).Duplicates; repeats == 0 {
			t.Error("the write was not repeated")
		}
	})
}

// The second write repeats the first with other payloads, as after a change of the group's settings,
// and adds a record that takes several chunks. Above max.message.bytes, each is a write of its own.
func TestDeadLettersUnderEachSettingOfTheirTopic(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		queue := c.create(queueTopic, [][]int32{{1}})
		writeSome := func(topic string, r share.Range, value string) (batch.Offset, error) {
			failed := []share.Failed{{Range: r, Count: 1, Cause: share.Rejected}}
			written, err := c.Broker(1).Node().DeadLetters().WriteFailures(t.Context(), deadletter.Failures{
				DeadLetters: share.DeadLetters{Group: shareGroup, ID: share.StateID{1}, Topic: topic, Records: failed},
				Source:      metadata.PartitionID{Topic: queue.ID},
				Copy:        true,
				Read: func(_ context.Context, from batch.Offset, use func(deadletter.Stored)) (batch.Offset, error) {
					use(deadletter.Stored{Header: batch.Header{BaseOffset: from}, Each: func(visit func(*record.Record)) error {
						visit(&record.Record{Offset: from, Value: []byte(value + strings.Repeat(".", 200_000))})
						return nil
					}})
					return from + 1, nil
				},
			})
			return written.Next, err
		}
		write := func(topic string, next batch.Offset, value string) (err error) {
			for r := (share.Range{Next: next}); r.Len() > 0 && err == nil; {
				r.First, err = writeSome(topic, r, value)
			}
			return err
		}

		const once = "0:first 1:first 2:again"
		for i, row := range []struct {
			settings, want string
			codec          uint8
		}{
			{"dedup.by=none", "0:first 1:first 0:again 1:again 2:again", 0},
			{"dedup.by=header compression.type=gzip", once, 1},
			{"dedup.by=header dedup.conflict=reject compression.type=zstd", once, 4},
			{"dedup.by=header dedup.conflict=reject compression.type=lz4 max.message.bytes=100", once, 3},
			{"dedup.by=header dedup.scope=topic compression.type=snappy max.message.bytes=100", once, 2},
			{"dedup.by=header dedup.conflict=dead-letter message.timestamp.type=LogAppendTime", once, 0},
			{"dedup.by=header dedup.scope=topic message.timestamp.before.max.ms=0 message.timestamp.after.max.ms=0", once, 0},
		} {
			topic := fmt.Sprint("dlq.", i)
			c.create(topic, [][]int32{{2, 3, 1}, {3, 1, 2}}, append(strings.Fields(row.settings), takesLetters)...)
			began := time.Now().Truncate(time.Millisecond)
			if err := cmp.Or(write(topic, 2, "first"), write(topic, 3, "again")); err != nil {
				t.Fatalf("%s: %v", row.settings, err)
			}

			for _, r := range c.wantLetters(topic, row.want) {
				if r.Attrs.CompressionType() != row.codec || r.Timestamp.Before(began) || r.Timestamp.After(time.Now()) {
					t.Errorf("%s: codec %d and time %v, want %d and about %v", row.settings, r.Attrs.CompressionType(), r.Timestamp, row.codec, began)
				}
			}
		}

		c.create("dlq.compacted", [][]int32{{2}}, takesLetters, "cleanup.policy=compact")
		c.create("dlq.large", [][]int32{{2}}, takesLetters, "cleanup.policy=compact", "compression.type=gzip", "max.message.bytes=100")
		c.create("dlq.strict", [][]int32{{2, 3, 1}}, takesLetters, "min.insync.replicas=3")
		c.Stop(3)
		pass(time.Minute)
		for topic, want := range map[string]string{
			"dlq.compacted": "set the topic's cleanup.policy to delete",
			"dlq.large":     "set the topic's cleanup.policy to delete",
			"dlq.strict":    "min.insync.replicas",
			queueTopic:      "would fail in a loop",
		} {
			if err := write(topic, 1, "first"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: error = %v, want %q", topic, err, want)
			}
		}
	})
}

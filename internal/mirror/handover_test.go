package mirror_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
)

func (s *site) clusterID() string {
	s.t.Helper()
	metadata, err := s.Admin.BrokerMetadata(s.t.Context())
	s.must(err)
	return metadata.Cluster
}

// tryToProduce writes a value to partition 0 with a new producer.
func (s *site) tryToProduce(topic, value string) error {
	client := s.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()

	_, _, err := client.ProducerID(s.t.Context())
	s.must(err)
	return client.ProduceSync(s.t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
}

func (s *site) wantReadOnly(topic string) {
	s.t.Helper()
	if err := s.tryToProduce(topic, "late"); !errors.Is(err, kerr.PolicyViolation) {
		s.t.Fatalf("produce to %s: %v, want POLICY_VIOLATION", topic, err)
	}
}

// startPair returns two sites with the topic pay, and the copier of that topic.
func (w *world) startPair(sourceNodes int) (source, standby *site, _ *copier) {
	source, standby = w.startSite(sourceNodes), w.startSite(1)
	source.createTopic("pay", 1)
	source.produce("pay", 0, "a")

	c := w.startCaughtUp(source, standby, selecting("pay|new", ""))
	return source, standby, c
}

func TestPromotedTopicsStayReadOnlyOnTheSource(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)
		source.createTopic("other", 1)
		w.wantPromotionSucceeds(w.config(source, standby, selecting("pay", "")))
		source.wantReadOnly("pay")

		source.Stop(1)
		source.Restart(1)
		source.wantReadOnly("pay")
		source.produce("other", 0, "a")
		standby.wantCopyOf(source, "pay")
	})
}

// A comparison reads the source's high watermark, and then its last stable offset. With many partitions
// and a slow link, some record always arrives in between, although the copier has kept up until then.
func TestPlannedPromotionStopsAProducerThatWritesDuringEachComparison(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)

		cfg := w.config(source, standby)
		cfg.Source = append(cfg.Source, w.dialer("promote", func(key kmsg.Key, frame []byte) error {
			if key == kmsg.ListOffsets && readsCommitted(frame) {
				_ = source.tryToProduce("pay", "b") // it fails after the handover
				w.pause(interval)
			}
			return nil
		}))

		w.wantPromotionSucceeds(cfg)
		source.wantReadOnly("pay")
		standby.wantCopyOf(source, "pay")
	})
}

// readsCommitted reports whether a ListOffsets request of a flexible version has that isolation level.
func readsCommitted(frame []byte) bool {
	const clientIDAt, tagsBytes, replicaIDBytes = 12, 1, 4
	body := frame[clientIDAt+2+int(binary.BigEndian.Uint16(frame[clientIDAt:]))+tagsBytes:]
	return body[replicaIDBytes] == 1
}

// The producer is too fast for the mirror ever to be equal, or so slow that it fits around the seal.
func TestPlannedPromotionStopsAForgottenProducer(t *testing.T) {
	for _, pause := range []time.Duration{20 * time.Millisecond, 700 * time.Millisecond, 5 * time.Second} {
		t.Run(pause.String(), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby, _ := w.startPair(3)
				var acknowledged []string
				stopped := make(chan error, 1)
				go func() {
					var err error
					for deadline := time.Now().Add(promotionTimeout); err == nil && time.Now().Before(deadline); w.pause(pause) {
						value := strconv.Itoa(len(acknowledged))
						if err = source.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "pay", Value: []byte(value)}).FirstErr(); err == nil {
							acknowledged = append(acknowledged, value)
						}
					}
					stopped <- err
				}()

				w.pause(time.Second)
				_, err := w.promote(w.config(source, standby), mirror.Promotion{})
				if produceErr := <-stopped; err != nil || !errors.Is(produceErr, kerr.PolicyViolation) {
					t.Fatalf("promotion: %v; producer: %v, want success and POLICY_VIOLATION", err, produceErr)
				}

				var stored []string
				for _, r := range standby.logs("pay")[0].records[1:] {
					stored = append(stored, r.Value)
				}
				if !slices.Equal(stored, acknowledged) {
					t.Errorf("the standby has %v, want the acknowledged records %v", stored, acknowledged)
				}
			})
		})
	}
}

// The leader has proposed a batch before the handover, and its disk stores it only much later.
func TestPlannedPromotionWaitsForABatchThatCommitsLate(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		disk := new(slowDisk)
		source, standby := w.startSite(1, disk.option), w.startSite(1)
		source.createTopic("pay", 1)
		source.produce("pay", 0, "a")
		w.startCaughtUp(source, standby)

		disk.stallOn("slow payment", 8*time.Second)
		produced := make(chan error, 1)
		source.Kafka.Produce(t.Context(), &kgo.Record{Topic: "pay", Value: []byte("slow payment")}, func(_ *kgo.Record, err error) { produced <- err })
		w.pause(100 * time.Millisecond)

		w.wantPromotionSucceeds(w.config(source, standby))
		w.must(<-produced)
		if records := standby.logs("pay")[0].records; !slices.ContainsFunc(records, func(r sourcelog.Record) bool { return r.Value == "slow payment" }) {
			t.Errorf("the standby has %v, and lacks an acknowledged record", records)
		}
	})
}

func TestShareGroupGetsNoRecordOnTheSourceAfterAPromotion(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createQueueOnPay()
		source.produce("pay", 0, "a")
		w.startCaughtUp(source, standby)
		w.wantPromotionSucceeds(w.config(source, standby))

		onSource, onStandby := source.acknowledgeAll(kgo.AckAccept), standby.acknowledgeAll(kgo.AckAccept)
		if len(onSource) > 0 || !slices.Equal(onStandby, []string{"a"}) {
			t.Errorf("the workers got %v on the source and %v on the standby, want the job only on the standby", onSource, onStandby)
		}
	})
}

func TestPlannedPromotionWithoutAlterOnTheSourceChangesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		w.startCaughtUp(source, standby, asCopierUser)
		source.join("billing", "pay") // the error must not wait for this member

		began := time.Now()
		_, err := w.promote(w.config(source, standby, asCopierUser), mirror.Promotion{})
		if !errors.Is(err, mirror.ErrNotReady) || time.Since(began) >= time.Second {
			t.Fatalf("promotion after %v: %v, want ErrNotReady at once", time.Since(began), err)
		}
		wantText(t, "error", err.Error(), "needs Alter on the source's cluster")
		standby.wantStates("pay:copying")
		source.produce("pay", 0, "a")
	})
}

func TestTopicIsHandedOverToOnlyOneCluster(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, _ := w.startPair(1)
		second := w.startSite(1)
		w.startCaughtUp(source, second)

		w.wantPromotionSucceeds(w.config(source, standby))
		w.wantNotReady(source, second, "handed over to cluster "+standby.clusterID())
		source.wantReadOnly("pay")
	})
}

func TestFailedPromotionMakesTheSourceWritableAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, c := w.startPair(1)
		c.stop()

		// The topic appears between the handover and the last comparison, and no copier runs.
		time.AfterFunc(time.Second, func() {
			source.wantReadOnly("pay")
			source.createTopic("new", 1)
		})
		w.wantPromotionFails(w.config(source, standby), standby, "topic new has no mirror yet")
		w.must(source.tryToProduce("pay", "b"))
	})
}

func TestPromotionFromKafkaSaysThatWritesMustBeDenied(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby)

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "the source still accepts writes")
	})
}

// The source changes before the repeated command starts, or while it waits for the source to be quiet.
func TestResumedPromotionComparesEverythingAgain(t *testing.T) {
	changes := map[string]func(*site){
		"topic new has no mirror yet": func(s *site) { s.createTopic("new", 1) },
		"retention.ms":                func(s *site) { s.alterTopic("pay", "retention.ms=864000000") },
	}
	for reason, change := range changes {
		for _, delay := range []time.Duration{0, 2 * time.Second} {
			t.Run(fmt.Sprint(reason, " after ", delay), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					source, standby, c := w.startPair(1)
					c.stop()
					standby.setState("pay", adminapi.MirrorSealed)
					time.AfterFunc(delay, func() { change(source) })
					w.pause(time.Second)

					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					_, err := mirror.Promote(ctx, w.config(source, standby), mirror.Promotion{})
					wantText(t, "error", fmt.Sprint(err), reason)
					standby.wantStates("pay:copying")
				})
			})
		}
	}
}

// Only a topic that was promoted from the source is left out, and not any other with its name.
func TestResumedPromotionRejectsATakenName(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby, c := w.startPair(1)
		c.stop()
		standby.setState("pay", adminapi.MirrorSealed)
		source.createTopic("new", 1)
		standby.createTopic("new", 1)

		_, err := w.promote(w.config(source, standby), mirror.Promotion{})
		wantText(t, "error", fmt.Sprint(err), "topic new: its name is taken")
	})
}

// promoteFirstOfTwo leaves the topic first promoted and pay sealed, as a command that dies between the two.
func (w *world) promoteFirstOfTwo() (source, standby *site) {
	source, standby = w.startSite(1), w.startSite(1)
	source.createTopic("first", 1)
	source.createTopic("pay", 1)
	w.startCaughtUp(source, standby)

	w.promoteUntilKilled(w.config(source, standby), names(string(adminapi.ConfirmHandover)))
	standby.setState("first", adminapi.MirrorPromoted)
	return source, standby
}

func TestPartialPromotionIsFinishedWithATopicThatWasCreatedMeanwhile(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.promoteFirstOfTwo()
		source.createTopic("new", 1)
		source.produce("new", 0, "a")

		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantStates("")
		standby.wantCopyOf(source, "new")
		for _, topic := range []string{"first", "pay", "new"} {
			source.wantReadOnly(topic)
		}
	})
}

// A forced promotion that is interrupted leaves the same state.
func TestResumedPromotionRejectsAPromotedTopicThatTheSourceStillWrites(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.promoteFirstOfTwo()
		_, err := mirror.CancelByForce(t.Context(), w.config(source, standby), func([]adminapi.Handover) error { return nil })
		w.must(err)
		source.produce("first", 0, "only on the source")

		_, err = w.promote(w.config(source, standby), mirror.Promotion{})
		wantText(t, "error", fmt.Sprint(err), "topic first: its name is taken")
	})
}

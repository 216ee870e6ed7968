package mirror_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror"
)

// pay writes the payments with the numbers from first to before next to partition 0 of the topic pay,
// and returns how many of them were stored. Each has its own record key and headers.
func (s *site) pay(first, next int) (stored int) {
	s.t.Helper()
	before := len(s.logs("pay")[0].records)

	for i := first; i < next; i++ {
		headers := []kgo.RecordHeader{
			{Key: "idempotency-key", Value: fmt.Append(nil, "i", i)},
			{Key: "Payment-ID", Value: fmt.Append(nil, "p", i)},
		}
		s.send(s.Kafka, &kgo.Record{Topic: "pay", Key: fmt.Append(nil, "k", i), Value: []byte("v"), Headers: headers})
	}
	return len(s.logs("pay")[0].records) - before
}

func (s *site) wantPaid(first, next, want int) {
	s.t.Helper()
	if stored := s.pay(first, next); stored != want {
		s.t.Fatalf("%d of the payments %d to %d were stored, want %d", stored, first, next-1, want)
	}
}

// rarely gives a test time to act between two checkpoints.
func rarely(cfg *mirror.Config) { cfg.Interval = 30 * time.Second }

// The copier brings the payments 10 to 19 before the settings that give them their keys.
func TestMirrorLearnsTheKeysOfRecordsThatOvertookTheirSettings(t *testing.T) {
	tests := map[string]struct{ before, changes []string }{
		"turned on":     {changes: []string{"dedup.by=header"}},
		"other source":  {before: []string{"dedup.by=key"}, changes: []string{"dedup.by=header"}},
		"other header":  {before: []string{"dedup.by=header"}, changes: []string{"dedup.header=Payment-ID"}},
		"any case":      {before: []string{"dedup.by=header", "dedup.header=payment-id", "dedup.header.match=exact", "dedup.missing=store"}, changes: []string{"dedup.header.match=ignore-case"}},
		"per partition": {changes: []string{"dedup.by=header", "dedup.scope=partition"}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startWithPay(2, test.before...)
				source.pay(0, 10)
				c := w.startCaughtUp(source, standby, rarely)

				source.alterTopic("pay", test.changes...)
				source.pay(10, 20)
				c.reaches("pay", 0, 20)
				if name, value, _ := strings.Cut(test.changes[0], "="); standby.setting("pay", name) == value {
					t.Fatal("the settings have arrived before the records")
				}

				c.checkpoint()
				standby.wantDifferences("pay")
				c.stop()
				w.force(standby)
				standby.wantPaid(10, 20, 0)

				// The source has learned the keys from before the change, and the mirror has followed it.
				standby.wantPaid(0, 10, 0)
			})
		})
	}
}

func TestMirrorLearnsTheKeysOfItsWindowForALaterOverride(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(3)
		source.createTopic("pay", 1)
		old := &kgo.Record{Topic: "pay", Key: []byte("k0"), Value: []byte("v"), Timestamp: time.Now().Add(-25 * time.Hour)}
		w.send(source.Kafka, old)
		source.pay(1, 20)
		w.startCaughtUp(source, standby).stop()

		w.startCopier(source, standby, overriding("pay", map[string]string{"dedup.by": "key"}))
		w.await(func() string {
			if by := standby.setting("pay", "dedup.by"); by != "key" {
				return "dedup.by = " + by
			}
			return ""
		})
		w.wantPromotionSucceeds(w.config(source, standby))

		standby.wantPaid(1, 20, 0)
		standby.wantPaid(0, 1, 1)
	})
}

func TestPlannedPromotionWaitsUntilTheKeysAreLearned(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		c := w.startCaughtUp(source, standby, rarely)
		source.alterTopic("pay", "dedup.by=key")
		source.pay(0, 10)
		c.reaches("pay", 0, 10)
		c.stop()

		// The mirror gets the setting, but nobody tells it to learn the keys.
		standby.alterTopic("pay", "dedup.by=key")
		var waitedFor []string
		_, err := w.promote(w.config(source, standby), mirror.Promotion{Waiting: func(reason string) {
			if waitedFor = append(waitedFor, reason); len(waitedFor) == 1 {
				w.startCopier(source, standby)
			}
		}})
		w.must(err)
		wantText(t, "reasons to wait", fmt.Sprint(waitedFor), "mirror pay is still learning idempotency keys")
		standby.wantPaid(0, 10, 0)
	})
}

func TestKeysOfRecordsThatWereNeverCopiedAreADifference(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=key", "dedup.window.ms=60000")
		source.pay(0, 10)
		source.deleteRecords("pay", 4)

		w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Interval = 2 * time.Second })
		standby.wantDifferences("pay", "keys: mirror pay lacks the idempotency keys of records that it does not have")
		w.wantNotReady(source, standby, "lacks the idempotency keys")

		w.pause(3 * time.Minute)
		standby.wantDifferences("pay")
	})
}

func TestEvictedKeysAreADifferenceUntilTheLimitIsRaised(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=key")
		source.pay(0, 20)

		c := w.startCaughtUp(source, standby, overriding("pay", map[string]string{"dedup.keys.max": "5"}))
		c.checkpoint()
		standby.wantDifferences("pay", "mirror pay has evicted idempotency keys")
		c.stop()

		c = w.startCaughtUp(source, standby, overriding("pay", map[string]string{"dedup.keys.max": "1000"}))
		c.checkpoint()
		standby.wantDifferences("pay")
		w.force(standby)
		standby.wantPaid(0, 20, 0)
	})
}

func TestMirrorLearnsExpiredKeysAgainForALongerWindow(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=key")
		source.pay(0, 10)
		c := w.startCaughtUp(source, standby, rarely, overriding("pay", map[string]string{"dedup.window.ms": "60000"}))
		w.pause(150 * time.Second)
		source.pay(10, 11)
		c.checkpoint()
		standby.wantDifferences("pay")
		c.stop()

		w.startCaughtUp(source, standby, rarely, overriding("pay", map[string]string{"dedup.window.ms": "3600000"}))
		w.force(standby)
		standby.wantPaid(0, 11, 0)
	})
}

// The two clusters expire and evict their keys at different moments and offsets.
func TestHealthyMirrorHasNoDifferenceInKeys(t *testing.T) {
	for _, limit := range []string{"dedup.window.ms=60000", "dedup.keys.max=20"} {
		t.Run(limit, func(t *testing.T) {
			inWorld(t, func(_ *testing.T, w *world) {
				source, standby := w.startWithPay(1, "dedup.by=key", "dedup.window.min.ms=0", limit)
				source.pay(0, 1)
				w.pause(35 * time.Second)

				c := w.startCopier(source, standby, func(cfg *mirror.Config) { cfg.Interval = 7 * time.Second })
				for i := 1; i < 100; i += 3 {
					source.pay(i-1, i+3)
					c.checkpoint()
					standby.wantDifferences("pay")
				}
			})
		})
	}
}

func TestOnlyAMirrorLearnsKeysOnRequest(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := w.startSite(1)
		s.createTopic("pay", 1, "dedup.by=key")
		s.pay(0, 3)

		at := adminclient.TopicPartition{Topic: "pay"}
		from := map[adminclient.TopicPartition]batch.Offset{at: 0}
		leaders := s.Leaders(time.Now, s.LookupTopics(t.Context(), []string{"pay"})["pay"].Value)
		if got := leaders.KeyCoverage(t.Context(), from, true)[at]; !errors.Is(got.Err, kerr.PolicyViolation) {
			t.Errorf("request to learn keys = %+v, want %v", got, kerr.PolicyViolation)
		}
		if got := leaders.KeyCoverage(t.Context(), from, false)[at]; got.Err != nil || got.Value.Held != 3 || got.Value.Learns {
			t.Errorf("coverage = %+v, %v; want 3 keys, and no learning on request", got.Value, got.Err)
		}
	})
}

func TestResendAfterALongOutageIsDropped(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=header", "dedup.window.ms=60000")
		source.pay(0, 10)
		w.startCaughtUp(source, standby).stop()

		w.pause(5 * time.Minute)
		if report := w.force(standby); len(report.Differences) > 0 {
			w.t.Fatalf("differences = %v, want none", report.Differences)
		}
		standby.wantPaid(0, 12, 2)

		w.pause(3 * time.Minute)
		standby.wantPaid(0, 1, 1)
	})
}

// The link returns for a moment, which is too short for a checkpoint.
func TestForcedPromotionListsKeysThatWentAfterTheCheckpoint(t *testing.T) {
	for _, limit := range []string{"dedup.window.ms=60000", "dedup.keys.max=10"} {
		t.Run(limit, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startWithPay(1, "dedup.by=header", "dedup.window.min.ms=0", limit)
				source.pay(0, 10)
				c := w.startCopier(source, standby, func(cfg *mirror.Config) { cfg.Interval = 5 * time.Minute })

				// The second checkpoint has the payments, and is then three minutes old.
				w.pause(8 * time.Minute)
				source.pay(10, 20)
				c.reaches("pay", 0, 20)
				c.stop()
				standby.wantDifferences("pay")

				wantText(t, "differences", fmt.Sprint(w.force(standby).Differences), "keys: mirror pay no longer has all idempotency keys")
				standby.wantKeysComplete("pay", "false")
			})
		})
	}
}

// The floor stays below the checkpoint, but the resend begins a minute earlier.
func TestForcedPromotionListsKeysThatWentShortlyBeforeTheCheckpoint(t *testing.T) {
	for age, listed := range map[time.Duration]bool{0: true, 5 * time.Minute: false} {
		t.Run(age.String(), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startWithPay(1, "dedup.by=header", "dedup.window.min.ms=0", "dedup.keys.max=10")
				source.pay(0, 10)
				w.pause(age)
				source.pay(10, 15)
				w.startCaughtUp(source, standby)

				if got := w.force(standby).Differences; (len(got) > 0) != listed {
					t.Errorf("differences = %v, want one: %t", got, listed)
				}
			})
		})
	}
}

func TestKeysOfAQuietSourceExpireAtAPlannedPromotion(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=content", "dedup.window.ms=60000")
		source.pay(0, 3)
		w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Interval = 5 * time.Second })

		w.pause(3 * time.Minute)
		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantPaid(0, 3, 3)
	})
}

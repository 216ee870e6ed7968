package mirror_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// wantKeysComplete requires that a promoted topic remembers "true", "false" or "null".
func (s *site) wantKeysComplete(topic, want string) {
	s.t.Helper()
	promotions, err := s.Promotions(s.t.Context(), topic)
	s.must(err)

	if got, _ := json.Marshal(promotions[topic].KeysComplete); string(got) != want {
		s.t.Errorf("keys_complete of %s = %s, want %s", topic, got, want)
	}
}

// startLackingKeys returns a source with the topics pay, plain and whole, whose standby lacks keys of pay.
func (w *world) startLackingKeys() (source, standby *site) {
	source, standby = w.startWithPay(2, "dedup.by=key")
	source.createTopic("plain", 1)
	source.createTopic("whole", 2, "dedup.by=key")
	source.pay(0, 10)
	source.deleteRecords("pay", 4)
	return source, standby
}

var acceptingKeys = mirror.Promotion{Accept: []adminapi.DifferenceKind{adminapi.KeysDiffer}}

func TestPromotionRemembersForEachTopicWhetherItsKeysAreComplete(t *testing.T) {
	for name, how := range map[string]mirror.Promotion{"planned": acceptingKeys, "forced": {Force: true}} {
		for _, resumed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " resumed=", resumed), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					source, standby := w.startLackingKeys()
					w.startCaughtUp(source, standby)
					if resumed {
						for _, topic := range []string{"pay", "plain", "whole"} {
							standby.setState(topic, adminapi.MirrorSealed)
						}
						w.pause(10 * interval)
					}

					report, err := w.promote(w.config(source, standby), how)
					if err != nil || report.Resumed != resumed {
						t.Fatalf("report = %+v, %v; want resumed: %t", report, err, resumed)
					}
					standby.wantKeysComplete("pay", "false")
					standby.wantKeysComplete("plain", "null")
					standby.wantKeysComplete("whole", "true")
				})
			})
		}
	}
}

func TestForcedPromotionJudgesKeysByEveryCheckpoint(t *testing.T) {
	learning := []adminapi.Difference{{Kind: adminapi.KeysDiffer, Text: "learning"}}
	rights := []adminapi.Difference{{Kind: adminapi.RightsDiffer, Text: "ACL"}}
	tests := map[string]struct {
		change func(*adminapi.Checkpoint)
		want   string
	}{
		"another kind":       {func(c *adminapi.Checkpoint) { c.Differences = rights }, "true"},
		"source unreachable": {func(c *adminapi.Checkpoint) { c.Fault = "no response" }, "true"},
		"listed":             {func(c *adminapi.Checkpoint) { c.Differences = learning }, "false"},
		"listed and omitted": {func(c *adminapi.Checkpoint) { c.Differences, c.Omitted = learning, 1 }, "false"},
		"omitted":            {func(c *adminapi.Checkpoint) { c.Omitted = 1 }, "null"},
		"not compared":       {func(c *adminapi.Checkpoint) { c.Compared = false }, "null"},
		"no time":            {func(c *adminapi.Checkpoint) { c.Time = 0 }, "null"},
		"deleted":            {func(c *adminapi.Checkpoint) { c.Deleted = true }, "null"},
		"chained":            {func(c *adminapi.Checkpoint) { c.Read = c.Time }, "null"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startWithPay(2, "dedup.by=key")
				w.startCaughtUp(source, standby).stop()

				checkpoint := adminapi.Checkpoint{Time: time.Now().UnixMilli(), Compared: true}
				test.change(&checkpoint)
				offset := kadm.Offset{Topic: "pay", Partition: 1, LeaderEpoch: -1, Metadata: checkpoint.Encode()}
				asCopier := kadm.NewClient(standby.newClient(kgo.ClientID(adminapi.CopierClientID)))
				w.must(asCopier.CommitAllOffsets(t.Context(), adminapi.CheckpointGroup, kadm.Offsets{"pay": {1: offset}}))

				w.force(standby)
				standby.wantKeysComplete("pay", test.want)
			})
		})
	}
}

// cutting returns a dialer that fails the requests with a key while cut returns true.
func (w *world) cutting(key kmsg.Key, cut func() bool) kgo.Opt {
	return w.dialer("cutting", func(sent kmsg.Key, _ []byte) error {
		if sent == key && cut() {
			return errCut
		}
		return nil
	})
}

func TestKeysAreUnknownIfAForcedPromotionCannotRead(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.OffsetFetch, kmsg.DescribeConfigs, kmsg.ListOffsets} {
		t.Run(key.Name(), func(t *testing.T) {
			inWorld(t, func(_ *testing.T, w *world) {
				source, standby := w.startWithPay(1, "dedup.by=key")
				w.startCaughtUp(source, standby).stop()

				cfg := w.config(source, standby)
				cfg.Destination = append(cfg.Destination, w.cutting(key, func() bool { return true }))
				_, err := w.promote(cfg, mirror.Promotion{Force: true})
				w.must(err)
				standby.wantKeysComplete("pay", "null")
			})
		})
	}
}

func TestFailingSourceDoesNotEraseADifferenceInKeys(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startLackingKeys()
		var failing atomic.Bool
		c := w.startCaughtUp(source, standby, func(cfg *mirror.Config) {
			cfg.Source = append(cfg.Source, w.cutting(kmsg.ListOffsets, failing.Load))
		})

		failing.Store(true)
		w.pause(5 * time.Minute)
		c.stop()

		w.force(standby)
		standby.wantKeysComplete("pay", "false")
		standby.wantKeysComplete("whole", "true")
	})
}

func TestPromotionSucceedsOnANodeThatDoesNotKnowKeysComplete(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1, "dedup.by=key")
		w.startCaughtUp(source, standby).stop()

		cfg := w.config(source, standby)
		cfg.Destination = append(cfg.Destination, w.dialer("promote", func(_ kmsg.Key, frame []byte) error {
			if i := bytes.Index(frame, []byte("keys_complete")); i >= 0 {
				frame[i] = 'x'
			}
			return nil
		}))
		report, err := w.promote(cfg, mirror.Promotion{Force: true})
		w.must(err)

		wantText(t, "warnings", fmt.Sprint(report.Warnings), "too old to let the topics remember")
		standby.wantKeysComplete("pay", "null")
	})
}

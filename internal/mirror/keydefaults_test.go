package mirror_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/mirror"
)

// withKeysFlag is --idempotency-keys.
func withKeysFlag(cfg *mirror.Config) {
	cfg.Overrides = append(cfg.Overrides, mirror.Override{Values: settings.RecommendedKeys(), Protects: true})
}

// awaitSettings waits until the topic pay has the values, each written as NAME=VALUE.
func (s *site) awaitSettings(assignments string) {
	s.t.Helper()
	s.await(func() string {
		for name, want := range parseSettings(strings.Fields(assignments)) {
			if got := s.setting("pay", name); got != *want {
				return name + " = " + got + ", want " + *want
			}
		}
		return ""
	})
}

const (
	weakKeys = "dedup.by=header dedup.conflict=drop dedup.header.match=exact dedup.missing=store dedup.scope=partition " +
		"dedup.window.ms=86400000 "
	safeKeys = "dedup.by=header dedup.header.match=ignore-case dedup.scope=topic "
)

func TestMirrorTakesTheEarlierDefaultsOfItsSource(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSiteAt(5), w.startSite(1)
		source.createTopic("pay", 1, "dedup.by=header")
		source.pay(0, 3)
		w.startCaughtUp(source, standby)
		standby.awaitSettings(weakKeys + "producer.sequence.reuse=acknowledge retention.ms=604800000 dedup.keys.max=100000000")

		w.must(source.Broker(1).Node().Finalize(t.Context(), nil))
		standby.awaitSettings(weakKeys + "producer.sequence.reuse=acknowledge retention.ms=-1 dedup.keys.max=-1")
	})
}

func TestMirrorBelowVersion6TakesTheSafeDefaultsOfItsSource(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSiteAt(5)
		source.createTopic("pay", 1, "dedup.by=header")
		source.pay(0, 3)
		w.startCaughtUp(source, standby)
		standby.awaitSettings(safeKeys + "dedup.conflict=reject dedup.missing=reject dedup.window.ms=2592000000 " +
			"producer.sequence.reuse=reject retention.ms=-1")

		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantPaid(0, 4, 1)
	})
}

func TestMirrorWithoutKeysGetsSafeOnesAfterItsPromotion(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startSiteAt(5), w.startSite(1)
		source.createTopic("pay", 1)
		w.startCaughtUp(source, standby)
		w.wantPromotionSucceeds(w.config(source, standby))

		standby.alterTopic("pay", "dedup.by=header")
		standby.awaitSettings(safeKeys + "dedup.conflict=reject dedup.missing=reject dedup.window.ms=2592000000")
	})
}

func TestKeysFlagProtectsAMirrorOfEarlierDefaults(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		source, standby := w.startSiteAt(5), w.startSite(1)
		source.createTopic("pay", 1, "dedup.by=header")
		w.startCaughtUp(source, standby, withKeysFlag)
		standby.awaitSettings(safeKeys + "dedup.conflict=dead-letter dedup.missing=store")
	})
}

func TestMirrorOfKafkaAcceptsRecordsWithoutAKey(t *testing.T) {
	for name, c := range map[string]struct {
		start     func(*world) *site
		overrides map[string]string
		want      string
	}{
		"default":   {func(w *world) *site { return w.startSite(1) }, nil, "dedup.conflict=reject dedup.missing=store"},
		"version 5": {func(w *world) *site { return w.startSiteAt(5) }, nil, "dedup.conflict=dead-letter dedup.missing=store"},
		"told otherwise": {
			func(w *world) *site { return w.startSite(1) }, map[string]string{"dedup.missing": "reject"}, "dedup.missing=reject",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafka(), c.start(w)
				source.createTopic("pay")
				source.produce("pay", "a", "b")
				w.startCaughtUp(source, standby, withKeysFlag, overriding("pay", c.overrides))
				standby.awaitSettings(safeKeys + c.want)

				_, err := w.promote(w.config(source, standby), mirror.Promotion{})
				w.must(err)
				err = standby.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "pay", Value: []byte("c")}).FirstErr()
				if rejects := c.overrides != nil; (err != nil) != rejects {
					t.Errorf("a record without a key gets the error %v, want a rejection: %t", err, rejects)
				}
			})
		})
	}
}

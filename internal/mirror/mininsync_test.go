package mirror_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// The standby has one node, so it can meet no value above 1.
func TestMinInSyncIsCopiedAndCapped(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const name = "min.insync.replicas"

		source, standby := w.startKafka(), w.startSite(1, brokertest.Settings(name+"=2"))
		source.createTopic("pay", name+"=3")
		source.createTopic("log", name+"=1")
		source.createTopic("lowered", name+"=3")
		source.produce("pay", "a")
		c := w.startCaughtUp(source, standby)

		source.edit("lowered", func(t *kafkaTopic) { t.settings[name] = new("1") })
		c.checkpoint()
		w.wantPromotionSucceeds(w.config(source, standby))

		for topic, want := range map[string]string{"pay": "3", "log": "2", "lowered": "2"} {
			if got := standby.setting(topic, name); got != want {
				t.Errorf("%s of %s = %s, want %s", name, topic, got, want)
			}
		}
		standby.produce("pay", 0, "b")
		if got := standby.logs("pay")[0].end; got != 2 {
			t.Errorf("the promoted topic ends at offset %d, want 2", got)
		}
	})
}

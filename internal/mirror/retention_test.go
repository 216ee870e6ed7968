package mirror_test

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/mirror"
)

func TestPromotionNamesTheTopicsThatDeleteOldRecords(t *testing.T) {
	for name, how := range map[string]mirror.Promotion{"planned": {}, "forced": {Force: true}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startSite(1), w.startSite(1)
				source.createTopic("kept", 1)
				source.createTopic("small", 1, "retention.bytes=1000000")
				source.createTopic("table", 1, "retention.ms=604800000", "cleanup.policy=compact")
				source.createTopic("week", 1, "retention.ms=604800000")
				w.startCaughtUp(source, standby)

				report, err := w.promote(w.config(source, standby), how)
				w.must(err)
				wantText(t, "warnings", fmt.Sprint(report.Warnings), "processed them: small, week; ")
			})
		})
	}
}

package mirror_test

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

func TestShareGroupGetsTheEffectiveValuesOfItsSource(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSiteAt(5), w.startSiteAt(6)
		source.createTopic("pay", 1)
		source.startShareGroup("jobs", "pay")

		earlier := []string{
			"share.auto.offset.reset=latest", "share.delivery.count.limit=5", "share.isolation.level=read_uncommitted", "share.retry.backoff.ms=0",
		}
		c := w.startCaughtUp(source, standby)
		standby.wantGroupConfigs("jobs", earlier...)

		w.must(source.Broker(1).Node().Finalize(t.Context(), nil))
		source.startShareGroup("new", "pay")
		c.wantStored(standby)
		standby.wantGroupConfigs("jobs", earlier...)
		standby.wantGroupConfigs("new")

		// An override that is deleted on the source gives way to the source's default.
		source.configureGroup("jobs", "share.delivery.count.limit=3")
		c.wantStored(standby)
		source.configureGroup("jobs", "share.delivery.count.limit")
		c.wantStored(standby)
		standby.wantGroupConfigs("jobs", earlier...)

		// A queue overrides the earlier defaults, so the standby needs only the source's own configs.
		q := queue.Queue{Client: source.Client, Group: "jobs", Now: time.Now}
		created, err := q.Create(t.Context(), queue.Spec{Topics: []string{"pay"}})
		source.must(err)
		if warnings := strings.Join(q.Warnings, "\n"); len(created.Set) != 7 || !strings.Contains(warnings, "may have skipped the records") {
			t.Errorf("the queue has set %v with the warnings %q, want seven configs and a warning of skipped records", created.Set, warnings)
		}
		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantGroupConfigs("jobs", "errors.deadletterqueue.copy.record.enable=true", "errors.deadletterqueue.topic.name=dlq.jobs",
			readsEarliest, "share.delivery.count.limit=10", "share.isolation.level=read_committed", "share.retry.backoff.ms=5000", "share.retry.topics=pay")
	})
}

func TestStandbyThatWouldDropFailedRecordsIsNotReady(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSiteAt(6), w.startSiteAt(5)
		source.createTopic("pay", 1)
		source.startShareGroup("jobs", "pay")

		w.startCaughtUp(source, standby)
		w.wantPromotionFails(w.config(source, standby), standby, "share.delivery.count.limit=-1: this needs cluster version 6")
	})
}

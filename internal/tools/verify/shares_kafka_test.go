//go:build integration && soak

package verify

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// Kafka confirms any acknowledgment below the group's start offset, so it fails the check. While no
// broker fails it loses no record, which shows that the workload raises no false alarm there.
func TestApacheKafkaConfirmsAcknowledgmentsWithoutTheLock(t *testing.T) {
	o := shortRun(t, startKafka(t)...)
	o.Duration, o.ShareGroups = 10*time.Second, true
	unlocked := 0
	for _, o.Chaos = range []bool{false, true} {
		o.Topic = workload.Topic{Name: fmt.Sprint("chaos-", o.Chaos), Partitions: 3}
		report := mustRun(t, o)
		t.Logf("chaos %v: violations = %v, share groups = %+v", o.Chaos, report.Violations, report.ShareGroups)
		for _, e := range report.Evidence {
			t.Log(e)
		}

		unlocked += report.Violations[sharehistory.ConfirmedUnlocked]
		if report.Violations[sharehistory.Dropped]+report.Violations[sharehistory.WrongRecord]+len(report.Inconclusive) > 0 {
			t.Errorf("chaos %v: report = %+v, want a conclusive run without dropped or wrong records", o.Chaos, report)
		}
	}
	if unlocked == 0 {
		t.Error("no acknowledgment was confirmed without the lock")
	}
}

package sharefetch_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func (h *harness) setQuota(kind quota.Kind, rate float64) {
	h.t.Helper()
	change := quota.Change{Entity: quota.Entity{User: quota.Part{Name: "ANONYMOUS"}}, Rates: map[string]float64{kind.String(): rate}}
	h.execute(&metadata.AlterQuotas{Changes: []quota.Change{change}})
}

// Each record is worth 55 s of the quota, which is longer than a lock.
func TestByteQuotaDelaysRecordsButNoAcknowledgment(t *testing.T) {
	run(t, func(t *testing.T, h *harness) {
		h.setQuota(quota.FetchedBytes, 1000)
		for range 3 {
			h.produceBatches(kafkatest.Plain(1, strings.Repeat("x", 55_000)))
		}

		began := time.Now()
		wantPaid := func(records time.Duration) {
			t.Helper()
			if took := time.Since(began); took < records*55*time.Second-2*time.Second || took > records*56*time.Second {
				t.Errorf("the next record has come after %v, want 55 s for each of the %d before it", took, records)
			}
		}

		m := h.member("a")
		resp := kafkatest.Ask[*kmsg.ShareFetchResponse](m.Client, m.fetchRequest("partition 0"))
		if got := format(t, resp); got != "partition 0: offset 0 (attempt 1)" || resp.ThrottleMillis != 1000 {
			t.Errorf("response = %q with a throttle of %d ms, want one batch and 1000 ms", got, resp.ThrottleMillis)
		}

		// A client that fetches ahead must not wait there with its acknowledgments.
		m.fetch(samePartitions, nothing)
		m.wantTook(shortWait)
		m.ack("partition 0: accept offset 0", noError)
		m.wantTook(commitTime)

		if got := m.poll(samePartitions); got != "partition 0: offset 1 (attempt 1)" {
			t.Errorf("second response = %q", got)
		}
		wantPaid(1)
		m.fetch("partition 0: accept offset 1", nothing)

		// A new connection does not escape the debt.
		if got := h.member("b").poll("partition 0"); got != "partition 0: offset 2 (attempt 1)" {
			t.Errorf("third response = %q", got)
		}
		wantPaid(2)
	})
}

// Each request is muted for a second, so 50 accepts take longer than a lock.
func TestRequestQuotaTakesNoTimeFromALock(t *testing.T) {
	for name, pause := range map[string]time.Duration{"the broker waits": 0, "the client waits": quota.ShortDelayMax} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, h *harness) {
				h.setQuota(quota.RequestTime, 1e-6)
				h.produce(0, 51)
				m := h.member("a")
				m.fetch("partition 0", "partition 0: offsets 0-50 (attempt 1)")

				began := time.Now()
				for offset := range 50 {
					elapse(pause)
					m.ack(fmt.Sprint("partition 0: accept offset ", offset), noError)
				}
				if took := time.Since(began); took < 40*time.Second {
					t.Fatalf("the accepts took %v, which a lock would outlast", took)
				}

				elapse(32 * time.Second)
				m.ack("partition 0: accept offset 50", "partition 0: INVALID_RECORD_STATE")
			})
		})
	}
}

package mirror_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// settleJob retries or skips one dead letter of jobs, and checks its status.
func (s *site) settleJob(skip bool, offset int64, want queue.Status) {
	s.t.Helper()
	q := queue.Queue{Client: s.Client, Group: "jobs", Now: time.Now}
	settle := q.Retry
	if skip {
		settle = q.Skip
	}

	s.must(settle(s.t.Context(), queue.Selection{Positions: []queue.Position{{Offset: offset}}}, func(l queue.Letter) {
		if l.Status != want {
			s.t.Fatalf("dead letter %s is %s (%s), want %s", l.Position, l.Status, l.Problem, want)
		}
	}))
}

func TestDeadLettersKeepTheirStatusAndTheirHoldsInAnotherCluster(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createQueueOnPay()
		source.configureGroup("jobs", "share.order=key")
		for _, key := range [][]byte{nil, nil, []byte("ann"), []byte("bob")} {
			w.send(source.newClient(), &kgo.Record{Topic: "pay", Key: key, Value: []byte("fails")})
		}
		w.send(source.newClient(), &kgo.Record{Topic: "pay", Key: []byte("bob"), Value: []byte("next")})
		source.workByValue()

		c := w.startCaughtUp(source, standby)
		source.settleJob(false, 0, queue.Retried)
		source.settleJob(true, 1, queue.Skipped)
		w.switchOver(w.config(source, standby))
		c.stop()

		for _, event := range []string{"promotion", "restore"} {
			if event == "restore" {
				standby.restore(standby.backUp(), backup.RestoreOptions{})
				standby.connect()
			}
			if open := standby.CountLetters(t.Context(), []string{"jobs"})["jobs"].Open; open == nil || *open != 2 {
				t.Fatalf("open dead letters after the %s = %v, want 2", event, open)
			}
			standby.settleJob(true, 0, queue.Retried)
			standby.settleJob(false, 1, queue.Skipped)

			// The holds reach the partition with the first fetch, under a new state ID.
			standby.settleJob(true, 3, queue.Uncertain)
			standby.settleJob(false, 3, queue.Uncertain)
			standby.workByValue()
		}

		standby.settleJob(false, 2, queue.Retried)
		standby.settleJob(true, 3, queue.Skipped)
		if got := standby.workByValue(); !slices.Equal(got, []string{"fails", "next"}) {
			t.Errorf("deliveries = %q, want the retried record and the one after the skipped one", got)
		}
		if copies := standby.logs("retry.jobs")[0].records; len(copies) != 1 {
			t.Errorf("retry.jobs has %d records, want only the one without a key", len(copies))
		}
	})
}

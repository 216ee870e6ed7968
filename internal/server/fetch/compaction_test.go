package fetch_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A fetch of withheld records waits as at the log end, so the consumer does not spin. Its session
// returns them as soon as the leader has cleaned, although no offset has changed.
func TestFetchWaitsForWithheldRecords(t *testing.T) {
	node := fakenode.TwoPartitions()
	withhold := func(on bool) {
		node.At("t", 0).SetStatus(func(s *partition.Status) { s.Compaction.Mark, s.Withholding = 6, on })
	}
	withhold(true)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		var id int32
		for epoch, x := range []struct {
			words string
			took  time.Duration
			want  string
		}{
			{"t/0@3", 5 * time.Second, "t/0:0<9"},
			{"", 5 * time.Second, ""},
			{"", time.Second, "t/0:0<9[3-5][6-8]"},
		} {
			req := kafkatest.SessionFetch(13, id, int32(epoch), x.words)
			req.MaxWaitMillis = 5000
			if epoch == 2 {
				time.AfterFunc(time.Second, func() { withhold(false) })
			}
			var got string
			began := time.Now()
			got, id = formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, req))
			if took := time.Since(began); got != x.want || took != x.took {
				t.Errorf("request %d: %q after %v, want %q after %v", epoch, got, took, x.want, x.took)
			}
		}
	})
}

func TestTimestampLookupRetriesWithheldBatch(t *testing.T) {
	node := fakenode.TwoPartitions()
	p := node.At("t", 0)
	p.OnSearch = func() { p.SetStatus(func(s *partition.Status) { s.Compaction.Mark, s.Withholding = 6, true }) }
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		if got, want := offsetAt(c, 7, 0), "78:-1@-1/-1"; got != want {
			t.Errorf("lookup = %s, want %s (OFFSET_NOT_AVAILABLE)", got, want)
		}
	})
}

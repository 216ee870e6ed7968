package api_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
)

// expiringContext reaches its deadline when it is canceled.
type expiringContext struct{ context.Context }

func (c expiringContext) Err() error {
	if c.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// Value hides the wrapped context, from which derived ones would otherwise take their error.
func (expiringContext) Value(any) any { return nil }

// A retry of a whole batch that has spent its time on producing would never get further than the first
// attempt.
func TestBatchThatRunsOutOfTimeSaysHowToContinue(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		expiresAt, status int
	}{{expiresAt: 5, status: 422}, {expiresAt: 0, status: 504}} {
		topic := fmt.Sprint("batch-slow-", x.expiresAt)
		shared(t).recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header")
		var lines []string
		for i := range 10 {
			lines = append(lines, line(0, fmt.Sprint("key-", i), "value"))
		}

		ctx, expire := context.WithCancel(t.Context())
		var c *cluster
		c = shared(t).withHook(t, func(_ string, api kmsg.Key, frame []byte) error {
			if api == kmsg.Produce && bytes.Contains(frame, fmt.Append(nil, "key-", x.expiresAt)) {
				c.ahead.Store(int64(20 * time.Second))
				expire()
				return errBroken
			}
			return nil
		})
		c.batching.Store(&produce.Batching{BytesMax: 100}) // one record
		status, b := c.callBatch(expiringContext{ctx}, t, topic, lines...)
		expire()

		advised := strings.Contains(b.Error.Message, "only the failed records")
		if status != x.status || b.Stored != x.expiresAt || advised != (x.status == 422) {
			t.Errorf("expiry at record %d: status %d, %d stored, error %+v; want status %d", x.expiresAt, status, b.Stored, b.Error, x.status)
		}
		if status, rest := shared(t).callBatch(t.Context(), t, topic, lines[b.Stored:]...); status != 200 || rest.Stored != b.Failed {
			t.Errorf("the failed records: status %d, results %s", status, rest)
		}
	}
}

//go:build integration

package e2e

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestRecordWithoutTimestampExpires(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.retention.ms=100", "log.retention.check.interval.ms=50"}})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	untimed := rawclient.Plain([]byte("no timestamp"))
	untimed.Timestamp = -1
	mustStore(t, c, topic, untimed.Bytes(), 0)
	eventually(t, func() (bool, string) {
		start, _, err := c.Offsets(topic, 0)
		return err == nil && start == 1, fmt.Sprintf("log start offset = %d, %v, want 1", start, err)
	})
}

//go:build integration || race

package api_test

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
)

func TestCursorKeepsThePlaceOfAnUnreachablePartition(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	c := shared(t).withHook(t, func(address string, _ kmsg.Key, _ []byte) error {
		if down.Load() && address == request.NodeAddress(2) {
			return errBroken
		}
		return nil
	})
	c.recordTopic(t, "unreachable", oneOnEachNode, "retention.ms=-1")
	c.sendBatches(t, "unreachable", []*kgo.Record{valueRecord(0, "a", 1), valueRecord(1, "b", 2), valueRecord(1, "c", 3), valueRecord(2, "d", 4)})
	placed := c.wantValues(t, "unreachable", "limit=2", "a b").Cursor
	down.Store(true)
	pages := []recordPage{
		c.wantValues(t, "unreachable", "cursor="+placed, "d"), c.wantValues(t, "unreachable", "from=start", "a d"), c.wantValues(t, "unreachable", "from=end", ""),
	}
	down.Store(false)
	c.sendBatches(t, "unreachable", []*kgo.Record{{Partition: 1, Value: []byte("e")}})
	for i, want := range []string{"c e", "b c e", "e"} {
		if w := pages[i].Warnings; len(w) != 1 || !strings.Contains(w[0], "partition 1") {
			t.Errorf("page %d: warnings %q, want one about partition 1", i, w)
		}
		c.wantValues(t, "unreachable", "cursor="+pages[i].Cursor, want)
	}
}

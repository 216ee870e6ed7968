//go:build integration || race

package api_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/server/request"
)

func TestTopicWithUnreachableLeader(t *testing.T) {
	all := shared(t)
	all.recordTopic(t, "cut-off", [][]int32{{1}, {2}, {3}, {3}})
	c := all.withDial(t, func(ctx context.Context, caller *request.Session, address string) (net.Conn, error) {
		if address == request.NodeAddress(3) {
			return nil, errors.New("no route")
		}
		return all.nodes[0].Dial(ctx, caller, address)
	})
	topic := c.topicPage(t, "cut-off")
	for _, p := range topic.Partitions {
		if lost := *p.Leader == 3; (p.Begin == nil) != lost || (p.End == nil) != lost || (p.Bytes == nil) != lost {
			t.Errorf("partition %+v on node %d, want nulls only on node 3", p, *p.Leader)
		}
	}
	if len(topic.Warnings) != 1 || !strings.Contains(topic.Warnings[0], "and 3 more: broker unreachable") {
		t.Errorf("warnings = %q, want one for all missing values", topic.Warnings)
	}
	if list := c.topicListing(t, "search=cut-off"); list.Topics[0].Bytes != nil || list.Topics[0].DedupBy == nil || len(list.Warnings) != 1 {
		t.Errorf("list = %+v, want the settings, no size and a warning", list)
	}
}

package admin

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

func TestUnconfirmedTopicErrorsAreRetriable(t *testing.T) {
	node := fakenode.New()
	node.RefreshFunc = func() error { return errors.New("no majority") }
	h := New(&request.Env{Now: time.Now, Node: node})
	find := h.Resolver(context.Background(), request.Access{})
	rows := []metadataRow{metadataByName(&find, new("none"))}
	h.autoCreate(t.Context(), &request.Call{Env: h.Env}, &find.Guard, rows)
	if row := rows[0]; row.code != errcode.LeaderNotAvailable || len(node.Created) > 0 {
		t.Errorf("Metadata: code = %d, created = %v; want LEADER_NOT_AVAILABLE and no topic", row.code, node.Created)
	}
	d := topicDeletion{name: new("none")}
	if d.find(&find); d.code != errcode.RequestTimedOut {
		t.Errorf("DeleteTopics: code = %d, want REQUEST_TIMED_OUT", d.code)
	}
}

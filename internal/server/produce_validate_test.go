package server

import (
	"context"
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

func TestProduceToUnconfirmedTopicIsRetriable(t *testing.T) {
	node := fakenode.New()
	node.RefreshFunc = func() error { return errors.New("no majority") }
	find := (&request.Env{Node: node}).Resolver(context.Background(), request.Access{})
	find.ByName("none")
	k := produceCheck{topics: find}
	if c, _ := k.notFound(errcode.UnknownTopicOrPartition, nil); c != errcode.NotLeaderOrFollower {
		t.Errorf("code = %d, want NOT_LEADER_OR_FOLLOWER", c)
	}
}

package metaclient

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// leaderless is a replica that knows no leader.
type leaderless struct{ Replica }

func (leaderless) Leadership() raftgroup.Leadership { return raftgroup.Leadership{} }

// One round is in flight at a time, and callers that arrive meanwhile share the next.
func TestConfirmationsAreShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var tasks sync.WaitGroup
		defer tasks.Wait()
		c := New(Config{
			Self: 1, Transport: struct{ Transport }{}, Peers: func() []transport.Peer { return nil },
			Running: t.Context(), Tasks: &tasks,
		})
		c.SetReplica(leaderless{})
		first := c.joinRound()
		synctest.Wait()
		second := c.joinRound()
		if second == first || c.joinRound() != second {
			t.Error("callers must share the pending round, not the one in flight")
		}
		<-first.done
		synctest.Wait()
		if c.joinRound() == second {
			t.Error("a caller joined a round that had already started")
		}
	})
}

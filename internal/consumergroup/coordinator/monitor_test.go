package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// wantOnly checks that the lines since the last call contain one text each, in order.
func (l *lines) wantOnly(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.EqualFunc(l.kept, want, strings.Contains) {
		t.Errorf("log lines = %q, want %q", l.kept, want)
	}
	l.kept = nil
}

func joinRequest(group, member string) *classic.Join {
	return &classic.Join{
		Group: group, Member: member, ClientID: "app", ClientHost: "/10.0.0.7", SessionTimeout: 10_000, RebalanceTimeout: 5_000,
		ProtocolType: "consumer", Protocols: []classic.Protocol{{Name: "range"}},
	}
}

// joinAndSync makes a member the leader of a Stable group, and returns its ID.
func (n *fakeNode) joinAndSync(j *classic.Join) string {
	joined := n.groups.Join(Caller{}, j)
	member := store.Membership{Group: j.Group, Member: joined.Member, Generation: joined.Generation}
	sync := &classic.Sync{Membership: member, Assignments: map[string][]byte{joined.Member: {1}}}
	if synced := n.groups.Sync(Caller{}, sync); joined.Err != nil || synced.Err != nil {
		n.t.Errorf("join: %v, sync: %v", joined.Err, synced.Err)
	}
	return joined.Member
}

func TestRebalancesAreLoggedButNotReplayed(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		c.lines.wantOnly(t)
		first := a.joinAndSync(joinRequest("g", ""))
		c.lines.wantOnly(t,
			"consumer group rebalance started group=g reason=member joined member_id="+first+" client_id=app client_host=/10.0.0.7",
			"consumer group rebalance completed group=g generation=1 members=1 protocol=range")

		rejoin := joinRequest("g", first)
		rejoin.Reason = "enforced"
		a.joinAndSync(rejoin)
		c.lines.wantOnly(t, "reason=member rejoined member_id="+first+" client_id=app client_host=/10.0.0.7 client_reason=enforced", "generation=2")
		rejoin.Protocols[0].Metadata = []byte("another topic")
		a.joinAndSync(rejoin)
		c.lines.wantOnly(t, "reason=member metadata changed", "generation=3")

		a.joinAndSync(joinRequest("g", "")) // the first member does not rejoin
		c.lines.wantOnly(t, "reason=member joined", "member removed group=g reason=rebalance timeout member_id="+first, "generation=4 members=1")

		c.elect(b, 0)
		c.lines.wantOnly(t, "coordinator loaded consumer groups topic=__consumer_offsets partition=0 leader_epoch=2 groups=1")
		a.learn()
		c.lines.wantOnly(t, "coordinator unloaded consumer groups topic=__consumer_offsets partition=0 leader_epoch=1 groups=1")
		pass(11 * time.Second)
		c.lines.wantOnly(t, "member removed group=g reason=session timeout", "started group=g reason=session timeout", "is empty group=g generation=5")
	})
}

func TestRebalanceIsLoggedOnlyOnceCommitted(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		member := n.joinAndSync(joinRequest("g", ""))
		c.lines.wantOnly(t, "started", "completed")
		c.set(func() { c.held = true })
		new(call).run(func() error {
			_, err := n.groups.Leave(Caller{}, "g", []classic.Leaving{{Member: member, Reason: strings.Repeat("x", 10_000)}})
			return err
		})
		c.lines.wantOnly(t)
		c.commit()
		c.lines.wantOnly(t, "client_reason="+strings.Repeat("x", loglimit.MaxTextBytes)+"...", "consumer group is empty")
	})
}

func TestRebalancesOfManyGroupsAreSummarized(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		for i := range 1000 {
			go n.joinAndSync(joinRequest(fmt.Sprint("g", i), ""))
		}
		pass(time.Minute) // all sessions expire
		synctest.Wait()
		for _, message := range []string{"rebalance completed", "member removed", "is empty"} {
			full, summaries := c.lines.with(message+" group="), c.lines.with(message+" suppressed=950")
			if full != loglimit.BurstLines || summaries != 1 {
				t.Errorf("%s: %d lines and %d summaries, want %d and 1", message, full, summaries, loglimit.BurstLines)
			}
		}
	})
}

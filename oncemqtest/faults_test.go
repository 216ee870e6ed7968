package oncemqtest_test

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/oncemqtest"
)

func TestDroppedResponsesDuplicateOnlyWithoutIdempotence(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(nodes))
			c.DropNextProduceResponse()
			c.DropNextProduceResponse()
			produce(t, newClient(t, c, kgo.DisableIdempotentWrite()), "plain")
			c.DropNextProduceResponse()
			c.DropNextProduceResponse()
			produce(t, newClient(t, c), "idempotent")
			wantValues(t, c, "plain", "plain", "plain", "idempotent")
			if got := c.DroppedProduceResponses(); got != 4 {
				t.Errorf("DroppedProduceResponses() = %d, want 4", got)
			}
		})
	}
}

func TestClientFailsOverWhenLeaderGoesDown(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*oncemqtest.Cluster, int){
		"Stop": (*oncemqtest.Cluster).Stop, "Kill": (*oncemqtest.Cluster).Kill,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(3))
			client := newClient(t, c)
			produce(t, client, "before")
			leader := c.Leader(topic, 0)
			fault(c, leader)
			fault(c, leader)
			if _, err := net.Dial("tcp", c.Addrs()[leader-1]); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("dial of the node that is down = %v, want %v", err, syscall.ECONNREFUSED)
			}
			produce(t, client, "during")
			next := c.Leader(topic, 0)
			if next == leader {
				t.Fatalf("Leader() = %d, which is down", next)
			}
			c.Restart(leader)
			fault(c, next) // the next write needs the restarted node
			produce(t, client, "after")
			wantValues(t, c, "before", "during", "after")
		})
	}
}

func TestAllNodesRestartOneAfterAnother(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(nodes))
			client := newClient(t, c)
			produce(t, client, "first")
			for i := range nodes {
				c.Kill(i + 1)
			}
			for i := range nodes {
				c.Restart(i + 1)
			}
			produce(t, client, "second")
			c.Restart(1) // while it runs
			produce(t, client, "third")
			wantValues(t, c, "first", "second", "third")
		})
	}
}

func TestSlowFollowerDelaysAcknowledgmentUntilReleased(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t, oncemqtest.Nodes(3), oncemqtest.Setting("min.insync.replicas", "3"))
	client := newClient(t, c)
	produce(t, client, "fast")
	follower := c.Leader(topic, 0)%3 + 1
	c.Slow(follower, time.Hour)
	done := make(chan error, 1)
	client.Produce(testContext(t), kgo.StringRecord("slow"), func(_ *kgo.Record, err error) { done <- err })
	select {
	case err := <-done:
		t.Fatalf("produce returned %v without the slow follower", err)
	case <-time.After(200 * time.Millisecond):
	}
	c.Slow(follower, 0)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	wantValues(t, c, "fast", "slow")
}

func TestLeaderFailsAtOnceWithoutItsOnlyReplica(t *testing.T) {
	t.Parallel()
	f := runFakeTest(func(fake testing.TB) {
		c := oncemqtest.Start(fake, oncemqtest.Nodes(3), oncemqtest.Setting("default.replication.factor", "1"))
		c.CreateTopic(topic, 1)
		c.Stop(c.Leader(topic, 0))
		c.Leader(topic, 0)
	})
	if got, want := f.errors.String(), "a majority of the replicas of partition 0 must be running"; !strings.Contains(got, want) {
		t.Errorf("reported %q, want %q", got, want)
	}
}

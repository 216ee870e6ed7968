package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const codeNone = 0

// Any node answers any client: what was created or deleted through one node is known to each other one within a second, and no
// node ever says of a topic whose creation was acknowledged that there is none. The second is promised by nodes that have
// the machine for themselves; so it is demanded of most of the changes, and not of each.
func metadataEverywhere(t *testing.T, c *brokerproc.Cluster) {
	const (
		changes     = 12
		knownWithin = time.Second
	)
	var created, deleted []time.Duration
	for i := range changes {
		through := i % c.Nodes()
		name := freshName()
		topic, err := dialNode(t, c, through).CreateReplicatedTopic(name, 3, 3, nil)
		if err != nil {
			t.Fatal(err)
		}
		created = append(created, awaitEverywhere(t, c, fmt.Sprintf("%s, created at node %d", name, through+1), name, func(a *kmsg.MetadataResponse) bool {
			found := a.Topics[0]
			switch {
			case found.ErrorCode == codeUnknownTopic:
				t.Errorf("%s is created, and a node says that there is none", name)
			case found.ErrorCode == codeNone && found.TopicID != topic.ID:
				t.Errorf("%s has the id %x, and a node says %x", name, topic.ID, found.TopicID)
			}
			led := func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode == codeNone && p.Leader >= 0 }
			return found.ErrorCode == codeNone && len(found.Partitions) == 3 && !slices.ContainsFunc(found.Partitions,
				func(p kmsg.MetadataResponseTopicPartition) bool { return !led(p) })
		}))
		if err := dialNode(t, c, (through+1)%c.Nodes()).DeleteTopic(name); err != nil {
			t.Fatal(err)
		}
		deleted = append(deleted, awaitEverywhere(t, c, name+", deleted", name, func(a *kmsg.MetadataResponse) bool {
			return a.Topics[0].ErrorCode == codeUnknownTopic
		}))
	}
	for what, all := range map[string][]time.Duration{"created": created, "deleted": deleted} {
		slices.Sort(all)
		t.Logf("a topic that is %s is known everywhere after %v", what, all)
		if median := all[len(all)/2]; median > knownWithin {
			t.Errorf("a topic that was %s was known everywhere after %v, the median of %v, want at most %v", what, median, all, knownWithin)
		}
	}
}

// awaitEverywhere asks all nodes of a topic until what each says is as wanted, and returns how long that took.
func awaitEverywhere(t *testing.T, c *brokerproc.Cluster, what, name string, wanted func(*kmsg.MetadataResponse) bool) time.Duration {
	t.Helper()
	begun := time.Now()
	for node := range c.Nodes() {
		conn := dialNode(t, c, node)
		eventually(t, func() (bool, string) {
			a, err := conn.Metadata(name)
			if err != nil || len(a.Topics) != 1 {
				t.Fatalf("node %d: %+v, %v", node+1, a, err)
			}
			return wanted(a), fmt.Sprintf("node %d says of %s: %+v", node+1, what, a.Topics[0])
		})
	}
	return time.Since(begun)
}

// A node that was frozen while a topic was created and another one deleted is asked of them while it is frozen still: the
// first thing that it says when it goes on is true, or that it does not know yet. It never says that there is no such topic of
// one that was there all the time, or that was created before it was asked.
func topicsOfAFrozenNode(t *testing.T, c *brokerproc.Cluster) {
	const frozen, other = 1, 0
	for range 3 {
		before := replicatedTopic(t, c, nil)
		conn := dialNode(t, c, frozen)
		if err := c.Node(frozen).Pause(); err != nil {
			t.Fatal(err)
		}
		created, err := dialNode(t, c, other).CreateReplicatedTopic(freshName(), 1, 3, nil)
		if err != nil {
			t.Fatal(err)
		}
		p := newClusterProducer(t, c, created)
		p.again(t, len(p.next(1)), frozen) // it exists, and holds a record
		err = conn.SendAll(metadataRequest(created.Name), metadataRequest(before.Name), p.requests(p.sent)[0],
			rawclient.FetchRequest(rawclient.FetchVersion, created, 0, 0, 0))
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Node(frozen).Resume(); err != nil {
			t.Fatal(err)
		}
		for _, topic := range []rawclient.Topic{created, before} {
			answer, err := conn.Receive()
			if err != nil {
				t.Fatal(err)
			}
			found := answer.(*kmsg.MetadataResponse).Topics[0]
			if found.ErrorCode != codeLeaderNotAvailable && (found.ErrorCode != codeNone || found.TopicID != topic.ID) {
				t.Errorf("a node that was frozen says of %s: %+v", topic.Name, found)
			}
		}
		if a, err := conn.ReceiveProduce(); err != nil || a.Code != codeNotLeader && (a.Code != codeNone || a.Base != 0) {
			t.Errorf("a node that was frozen answers a batch that is stored at 0 with %+v, %v", a, err)
		}
		answer, err := conn.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if a, err := rawclient.FetchResultOf(answer); err != nil || a.Code != codeNotLeader && a.Code != codeNone {
			t.Errorf("a node that was frozen answers a fetch with %+v, %v", a, err)
		}
		awaitWhole(t, c, created)
		p.mustHold(t)
	}
}

func metadataRequest(topic string) kmsg.Request {
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.AllowAutoTopicCreation = 12, false
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = &topic
	req.Topics = append(req.Topics, t)
	return req
}

// Who leads is known everywhere within a second of the moment at which one node knows it, when the leader before has ended.
func leadersEverywhere(t *testing.T, c *brokerproc.Cluster) {
	const knownWithin = time.Second
	topic := replicatedTopic(t, c, nil)
	var took []time.Duration
	for range 3 {
		old := leaderOf(t, c, topic)
		if err := c.Node(old).Kill(); err != nil {
			t.Fatal(err)
		}
		next := leaderOf(t, c, topic, old)
		begun := time.Now()
		for node := range c.Nodes() {
			if node != old {
				eventually(t, func() (bool, string) {
					answer := metadataOf(c, node, topic.Name)
					return answer != nil && nodeOf(c, answer, answer.Topics[0].Partitions[0].Leader) == next, fmt.Sprintf("node %d knows no leader", node+1)
				})
			}
		}
		took = append(took, time.Since(begun))
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		awaitWhole(t, c, topic)
	}
	slices.Sort(took)
	t.Logf("a new leader is known everywhere %v after one node knows it", took)
	if took[1] > knownWithin {
		t.Errorf("a new leader was known everywhere %v after one node knew it, want at most %v", took, knownWithin)
	}
}

// What "topic create" has made is there for "topic describe", whichever node either of them asks.
func TestDescribeAfterCreate(t *testing.T) {
	c := startCluster(t, 3)
	for i := range c.Nodes() {
		name := freshName()
		if code, out := runToEnd(t, "topic", "create", name, "-b", c.Addr(i)); code != 0 {
			t.Fatalf("create: code %d\n%s", code, out)
		}
		for j := range c.Nodes() {
			if code, out := runToEnd(t, "topic", "describe", name, "-b", c.Addr(j)); code != 0 || strings.Contains(out, "none") {
				t.Errorf("created through node %d, described through %d: code %d\n%s", i, j, code, out)
			}
		}
	}
}

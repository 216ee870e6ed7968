package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// roles waits until the nodes have exchanged their status, and returns the indexes of the metadata
// leader and its two followers.
func (c *testCluster) roles() (leader, follower, third int) {
	c.t.Helper()
	advance(2 * peers.StatusInterval)
	leader = int(c.nodes[0].client.Leader()) - 1
	return leader, (leader + 1) % 3, (leader + 2) % 3
}

// createOn creates a topic with one partition on the nodes with these indexes, leader first.
func (c *testCluster) createOn(name string, settings map[string]string, places ...int) *metadata.Topic {
	c.t.Helper()
	var replicas []int32
	for _, i := range places {
		replicas = append(replicas, int32(i)+1)
	}
	return c.create(places[0], NewTopic{Name: name, Assignment: [][]int32{replicas}, Settings: settings})
}

// linkFaults are the ways in which the link between a follower and the metadata leader fails.
var linkFaults = map[string]func(c *testCluster, leader, follower string){
	"to the leader":   func(c *testCluster, leader, follower string) { c.net.Hold(follower, leader) },
	"from the leader": func(c *testCluster, leader, follower string) { c.net.Hold(leader, follower) },
	"both ways": func(c *testCluster, leader, follower string) {
		c.net.Hold(follower, leader)
		c.net.Hold(leader, follower)
	},
}

// A node whose link to the metadata leader fails keeps its lease, follows the metadata and changes
// it, all through the third node.
func TestMetadataIsRelayed(t *testing.T) {
	t.Parallel()
	for name, fail := range linkFaults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				leader, follower, _ := c.roles()
				topic := c.createOn("payments", nil, follower)
				fail(c, c.founders[leader], c.founders[follower])
				change := metadata.Change{Set: metadata.Settings{"retention.ms": "-1"}}
				if err := c.nodes[leader].AlterTopic(t.Context(), topic, change); err != nil {
					t.Fatal(err)
				}
				for elapsed := time.Duration(0); elapsed < 30*time.Second; elapsed += 10 * time.Millisecond {
					if advance(10 * time.Millisecond); !c.nodes[follower].client.LeaseValid() {
						t.Fatalf("the lease expired %v after the link failed", elapsed)
					}
				}
				if got := c.awaitTopic(follower, "payments").Settings["retention.ms"]; got != "-1" {
					t.Errorf("retention.ms = %q, want -1", got)
				}
				c.createOn("orders", nil, follower)
				if got := c.nodes[leader].client.Leader(); got != transport.NodeID(leader+1) {
					t.Errorf("metadata leader = %d, want %d as before", got, leader+1)
				}
			})
		})
	}
}

// A node that has missed a lot gets large appends, or a snapshot, through the third node in chunks.
func TestLargeMetadataIsRelayed(t *testing.T) {
	t.Parallel()
	for _, segmentEntries := range []int{1 << 20, 4} {
		t.Run(fmt.Sprintf("%d entries a segment", segmentEntries), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				c.stopAll()
				c.configure = func(cfg *Config) { cfg.Settings.SegmentEntries = segmentEntries }
				c.startAll()
				leader, follower, _ := c.roles()
				c.stop(follower)
				large := metadata.Settings{}
				for i := range 100 {
					large[fmt.Sprint("setting", i)] = strings.Repeat("x", 1000)
				}
				for i := range 12 {
					c.createOn(fmt.Sprint("topic", i), large, leader)
				}
				if segmentEntries == 4 {
					advance(11 * time.Minute) // the leader keeps its log for 10 minutes
				}
				c.createOn("last", nil, leader)
				linkFaults["both ways"](c, c.founders[leader], c.founders[follower])
				if err := c.start(follower); err != nil {
					t.Fatal(err)
				}
				if got := len(c.nodes[follower].Topics().All()); got != 13 {
					t.Errorf("%d topics, want 13", got)
				}
				fromSnapshot := len(filesOf(t, c.fs[follower], metadataGroup, ".log")) > 0 &&
					!strings.HasSuffix(filesOf(t, c.fs[follower], metadataGroup, ".log")[0], "00000002.log")
				if want := segmentEntries == 4; fromSnapshot != want {
					t.Errorf("log begins at a snapshot: %t, want %t", fromSnapshot, want)
				}
			})
		})
	}
}

// Losing the metadata leader, by a crash or a freeze, never interrupts the others' leases.
func TestLeaseOutlastsMetadataFailover(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(c *testCluster, leader int) (undo func()){
		"killed": func(c *testCluster, leader int) func() { c.kill(leader); return func() {} },
		"frozen": func(c *testCluster, leader int) func() { return c.net.Freeze(c.founders[leader]) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				leader, follower, third := c.roles()
				defer lose(c, leader)()
				for range 2000 {
					if advance(10 * time.Millisecond); !c.nodes[follower].client.LeaseValid() || !c.nodes[third].client.LeaseValid() {
						t.Fatal("a lease expired")
					}
				}
			})
		})
	}
}

func deleteAndAwait(ctx context.Context, n *Node, topic *metadata.Topic) error {
	return errors.Join(n.DeleteTopic(ctx, topic), n.AwaitDeletions(ctx))
}

// When the deletion of a topic, or the creation of its successor, has been acknowledged, an
// isolated node accepts no more writes to it, not even in the moment when it rejoins.
func TestDeletionWaitsForAnIsolatedNode(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(c *testCluster, i int, topic *metadata.Topic){
		"deletion": func(c *testCluster, i int, topic *metadata.Topic) {
			if err := deleteAndAwait(c.t.Context(), c.nodes[i], topic); err != nil {
				c.t.Fatal(err)
			}
		},
		"creation after a deletion that timed out": func(c *testCluster, i int, topic *metadata.Topic) {
			ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
			defer cancel()
			if err := deleteAndAwait(ctx, c.nodes[i], topic); !errors.Is(err, context.DeadlineExceeded) {
				c.t.Fatalf("deletion: %v, want a timeout", err)
			}
			c.createOn(topic.Name, nil, i)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				leader, follower, _ := c.roles()
				n, topic := c.nodes[follower], c.createOn("payments", nil, follower)
				id := producerID(t, n)
				c.net.Isolate(c.founders[follower])
				if a := produceAt(t, n, topic, 0, id, 0); a.Err != nil {
					t.Fatalf("within the lease: %v", a.Err)
				}
				replace(c, leader, topic)
				if a := produceAt(t, n, topic, 0, id, 1); !errors.Is(a.Err, raftgroup.ErrNotLeader) || n.Stats().MetadataCurrent {
					t.Errorf("write to the deleted topic: %+v", a)
				}
				if n.Leased() {
					t.Error("the node that has missed the deletion would commit offsets without a confirmation")
				}
				c.net.Reconnect(c.founders[follower])
				eventually(t, "a new lease", n.Leased)
				if h := (&host{node: n, group: 1}); !h.MetadataStale() {
					t.Error("a replica of the deleted topic that is still open would accept writes")
				}
			})
		})
	}
}

// A creation must not follow a deletion that its barrier has not covered, because a node with a
// lease could then take the deleted topic for the new one.
func TestCreationDoesNotOvertakeTheBarrier(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		leader, follower, third := c.roles()
		n, spec := c.nodes[leader], NewTopic{Name: "payments", Assignment: [][]int32{{int32(leader) + 1}}}
		first := c.create(leader, spec)
		c.net.Isolate(c.founders[third])
		if err := n.DeleteTopic(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		delayed := make(chan error, 1)
		go func() {
			_, err := c.nodes[follower].CreateTopic(t.Context(), spec, false)
			delayed <- err
		}()
		advance(time.Second) // the creation now waits at the barrier
		second := &metadata.CreateTopic{Name: spec.Name, ID: metadata.ID{2}, Partitions: spec.Assignment, Rules: n.rules()}
		if err := errors.Join(n.Execute(t.Context(), second), n.DeleteTopic(t.Context(), planned(second))); err != nil {
			t.Fatal(err)
		}
		if err := <-delayed; !errors.Is(err, metadata.ErrTopicExists) {
			t.Fatalf("delayed creation: %v, want ErrTopicExists", err)
		}
		c.create(follower, spec)
	})
}

func TestLeaseDoesNotCoverReusedNamesBelowVersion3(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		defer c.stopAll()
		leader, _, _ := c.roles()
		c.createOn("payments", nil, leader)
		if n := c.nodes[leader]; !n.client.LeaseValid() || n.Leased() {
			t.Errorf("LeaseValid = %v, Leased = %v; want true and false", n.client.LeaseValid(), n.Leased())
		}
	})
}

// Deleting and creating a topic again waits for no lease while all nodes respond.
func TestDeletionIsQuickWithAllNodesUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.roles()
		for i := range 6 {
			start := time.Now()
			if err := deleteAndAwait(t.Context(), c.nodes[i%3], c.createOn("payments", nil, i%3)); err != nil {
				t.Fatal(err)
			}
			for _, n := range c.nodes {
				if _, exists := n.Topics().ByName("payments"); exists {
					t.Errorf("node %d still has the topic", n.NodeID())
				}
			}
			if took := time.Since(start); took >= peers.StatusInterval {
				t.Errorf("round %d took %v of virtual time", i, took)
			}
		}
	})
}

// A node of an older release does not name itself when it asks for a lease. Its relayed request
// must not count for the relaying node alone.
func TestDeletionWaitsForARelayedLeaseOfAnOlderRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		leader, follower, third := c.roles()
		topic := c.createOn("payments", nil, follower)
		c.stop(follower)
		advance(2 * barrierDelay)
		asked, request := time.Now(), peercall.RelayRequest(peercall.ToLeader, peercall.ReadIndex, nil)
		if _, err := c.nodes[third].peerCalled(t.Context(), transport.NodeID(follower+1), peercall.Relay, request); err != nil {
			t.Fatal(err)
		}
		advance(2 * time.Second)
		if err := deleteAndAwait(t.Context(), c.nodes[leader], topic); err != nil || time.Since(asked) < barrierDelay {
			t.Errorf("deletion returned %v, %v after the lease began; want at least %v", err, time.Since(asked), barrierDelay)
		}
	})
}

// lossyTransport calls fail before the first proposal. It loses the response to each proposal that
// is sent before retry is closed, and reports that only then.
type lossyTransport struct {
	metaclient.Transport
	fail  func()
	retry chan struct{}
}

func (l lossyTransport) Call(ctx context.Context, node transport.NodeID, method uint8, body []byte) ([]byte, error) {
	select {
	case <-l.retry:
	default:
		if method == peercall.ProposeOnce || method == peercall.Relay && body[4] == peercall.ProposeOnce {
			l.fail()
			_, _ = l.Transport.Call(ctx, node, method, body) // may time out
			<-l.retry
			return nil, transport.ErrNotConnected
		}
	}
	return l.Transport.Call(ctx, node, method, body)
}

// A change of settings whose first attempt is held up in the network, in either direction, does not
// undo a later change.
func TestForwardedChangeIsAppliedOnce(t *testing.T) {
	t.Parallel()
	for name, fail := range linkFaults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				leader, follower, _ := c.roles()
				topic := c.createOn("payments", nil, leader)
				set := func(value string) metadata.Change {
					return metadata.Change{Set: metadata.Settings{"retention.ms": value}}
				}
				n, command := c.nodes[follower], &metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: set("1000")}
				c.awaitTopic(follower, topic.Name)
				retry, result := make(chan struct{}), make(chan error)
				failOnce := sync.OnceFunc(func() { fail(c, c.founders[leader], c.founders[follower]) })
				client := n.newClient(lossyTransport{n.cluster.transport, failOnce, retry})
				client.SetReplica(n.metadata)
				go func() { result <- client.Execute(t.Context(), command) }()
				eventually(t, "the first change", func() bool { return c.awaitTopic(leader, topic.Name).Settings["retention.ms"] == "1000" })
				if err := c.nodes[leader].AlterTopic(t.Context(), topic, set("-1")); err != nil {
					t.Fatal(err)
				}
				c.net.Hold(c.founders[leader], c.founders[follower])()
				c.net.Hold(c.founders[follower], c.founders[leader])()
				advance(peercall.Timeout)
				c.kill(leader) // the retry goes to another leader
				close(retry)
				err := <-result
				if got := c.awaitTopic(follower, topic.Name).Settings["retention.ms"]; err != nil || got != "-1" {
					t.Errorf("after the retry: retention.ms = %s, %v; want -1", got, err)
				}
			})
		})
	}
}

// Peer requests that are too short, or that would relay a call twice, fail.
func TestMalformedCallsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		for method, bodies := range map[uint8][][]byte{
			peercall.ProposeOnce: {nil, make([]byte, 7)},
			peercall.Status:      {nil},
			peercall.RaftChunk:   {make([]byte, 11), make([]byte, 12), {0, 0, 0, 2, 0, 0, 0, 0, 255, 0, 0, 0}},
			peercall.Relay:       {make([]byte, 4), peercall.RelayRequest(3, peercall.Relay, nil), peercall.RelayRequest(peercall.ToLeader, peercall.Transfer, nil)},
		} {
			for _, body := range bodies {
				if _, err := c.nodes[0].peerCalled(t.Context(), 2, method, body); !errors.Is(err, peercall.ErrMalformed) {
					t.Errorf("method %d, body %x: %v", method, body, err)
				}
			}
		}
	})
}

// After Refresh, every one of many concurrent callers sees a topic created earlier through another
// node.
func TestRefreshShowsWhatIsCommitted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		for i := range 4 {
			name := fmt.Sprintf("topic%d", i)
			c.create(i%3, newTopic(name, 1, 3))
			var all sync.WaitGroup
			for _, n := range c.nodes {
				for range 50 {
					all.Go(func() {
						if err := n.Refresh(t.Context()); err != nil {
							t.Errorf("node %d: %v", n.NodeID(), err)
						}
						if _, there := n.Topics().ByName(name); !there {
							t.Errorf("node %d does not show %s", n.NodeID(), name)
						}
					})
				}
			}
			all.Wait()
		}
		c.stopAll()
	})
}

// No caller waits longer than 2 s, however many there are.
func TestRefreshFailsInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		n := c.nodes[0]
		c.net.Isolate(c.founders[0])
		start := time.Now()
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() {
				if err := n.Refresh(t.Context()); err == nil {
					t.Error("Refresh succeeded on an isolated node")
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > metaclient.ConfirmTimeout {
			t.Errorf("Refresh took %v, want at most ConfirmTimeout", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Refresh(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Refresh = %v, want context.Canceled", err)
		}
		c.net.Reconnect(c.founders[0])
		eventually(t, "a successful Refresh", func() bool { return n.Refresh(t.Context()) == nil })
		c.stopAll()
		if err := n.Refresh(t.Context()); !errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("Refresh after Close = %v, want ErrStopped", err)
		}
	})
}

// A deletion does not wait for the fsync of a batch on another node. That batch precedes the deletion
// even if it is acknowledged later, and nothing that is sent after the deletion shares its result.
func TestBatchStalledAcrossDeletionStaysInItsTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		leader, follower, _ := c.roles()
		var stall atomic.Bool
		c.stop(follower)
		c.fs[follower] = errfs.Wrap(c.fs[follower], onOp(func(op errfs.Op) {
			if op.Kind == errfs.OpSyncData && stall.Swap(false) {
				<-time.After(8 * time.Second)
			}
		}))
		mustSucceed(t, c.start(follower))
		n, old := c.nodes[follower], c.createOn("payments", nil, follower)
		id := producerID(t, n)
		mustSucceed(t, produceAt(t, n, old, 0, id, 0).Err)
		replica, _ := n.Partition(old.ID, 0)
		stall.Store(true)
		stalled := make(done, 1)
		submit(t, n, old, submission(t, id, 1, stalled))
		synctest.Wait()
		mustSucceed(t, deleteAndAwait(t.Context(), c.nodes[leader], old))
		created := c.createOn("payments", nil, leader)
		if len(stalled) > 0 {
			t.Fatalf("the batch did not stall: %+v", <-stalled)
		}
		for _, sequence := range []batch.Sequence{1, 2} { // a retry and a new batch
			late := make(done, 1)
			if replica.Submit(submission(t, id, sequence, late)) == nil && (<-late).Err == nil {
				t.Errorf("the deleted topic accepted sequence %d", sequence)
			}
		}
		if a := <-stalled; a.Err != nil || a.Base != 1 {
			t.Errorf("stalled batch = %+v, want offset 1 of the deleted topic", a)
		}
		if a := produceAt(t, c.nodes[leader], created, 0, id, 2); a.Err != nil || a.Base != 0 {
			t.Errorf("next batch = %+v, want offset 0 of the new topic", a)
		}
	})
}

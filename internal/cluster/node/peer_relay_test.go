package node_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// linkFaults are the ways in which the link between a follower and the metadata leader fails.
var linkFaults = map[string]func(c *nodetest.Cluster, leader, follower string){
	"to the leader":   func(c *nodetest.Cluster, leader, follower string) { c.Net.Hold(follower, leader) },
	"from the leader": func(c *nodetest.Cluster, leader, follower string) { c.Net.Hold(leader, follower) },
	"both ways": func(c *nodetest.Cluster, leader, follower string) {
		c.Net.Hold(follower, leader)
		c.Net.Hold(leader, follower)
	},
}

// A node whose link to the metadata leader fails keeps its lease, follows the metadata and changes
// it, all through the third node.
func TestMetadataIsRelayed(t *testing.T) {
	t.Parallel()
	for name, fail := range linkFaults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				leader, follower, _ := c.Roles()
				topic := c.CreateOn("payments", nil, follower)
				fail(c, c.Address(leader), c.Address(follower))
				change := metadata.Change{Set: metadata.Settings{"retention.ms": "-1"}}
				if err := c.Node(leader).AlterTopic(t.Context(), topic, change); err != nil {
					t.Fatal(err)
				}
				for elapsed := time.Duration(0); elapsed < 30*time.Second; elapsed += 10 * time.Millisecond {
					if nodetest.Advance(10 * time.Millisecond); !c.Node(follower).Metadata().LeaseValid() {
						t.Fatalf("the lease expired %v after the link failed", elapsed)
					}
				}
				if got := c.AwaitTopic(follower, "payments").Settings["retention.ms"]; got != "-1" {
					t.Errorf("retention.ms = %q, want -1", got)
				}
				c.CreateOn("orders", nil, follower)
				if got := c.Node(leader).Metadata().Leader(); got != transport.NodeID(leader) {
					t.Errorf("metadata leader = %d, want %d as before", got, leader)
				}
			})
		})
	}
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
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				leader, follower, _ := c.Roles()
				topic := c.CreateOn("payments", nil, leader)
				set := func(value string) metadata.Change {
					return metadata.Change{Set: metadata.Settings{"retention.ms": value}}
				}
				n, command := c.Node(follower), &metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: set("1000")}
				c.AwaitTopic(follower, topic.Name)
				retry, result := make(chan struct{}), make(chan error)
				failOnce := sync.OnceFunc(func() { fail(c, c.Address(leader), c.Address(follower)) })
				client := n.NewClient(lossyTransport{n.Parts().Transport, failOnce, retry})
				client.SetReplica(n.Parts().Controller)
				go func() { result <- client.Execute(t.Context(), command) }()
				nodetest.Eventually(t, "the first change", func() bool {
					return c.AwaitTopic(leader, topic.Name).Settings["retention.ms"] == "1000"
				})
				if err := c.Node(leader).AlterTopic(t.Context(), topic, set("-1")); err != nil {
					t.Fatal(err)
				}
				c.Net.Hold(c.Address(leader), c.Address(follower))()
				c.Net.Hold(c.Address(follower), c.Address(leader))()
				nodetest.Advance(peercall.Timeout)
				c.Kill(leader) // the retry goes to another leader
				close(retry)
				err := <-result
				if got := c.AwaitTopic(follower, topic.Name).Settings["retention.ms"]; err != nil || got != "-1" {
					t.Errorf("after the retry: retention.ms = %s, %v; want -1", got, err)
				}
			})
		})
	}
}

// Peer requests that are too short, or that would relay a call twice, fail.
func TestMalformedCallsAreRejected(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		for method, bodies := range map[uint8][][]byte{
			peercall.ProposeOnce: {nil, make([]byte, 7)},
			peercall.Status:      {nil},
			peercall.RaftChunk:   {make([]byte, 11), make([]byte, 12), {0, 0, 0, 2, 0, 0, 0, 0, 255, 0, 0, 0}},
			peercall.Relay:       {make([]byte, 4), peercall.RelayRequest(3, peercall.Relay, nil), peercall.RelayRequest(peercall.ToLeader, peercall.Transfer, nil)},
		} {
			for _, body := range bodies {
				if _, err := c.Node(1).PeerCalled(t.Context(), 2, method, body); !errors.Is(err, peercall.ErrMalformed) {
					t.Errorf("method %d, body %x: %v", method, body, err)
				}
			}
		}
	})
}

package broker_test

import (
	"context"
	"fmt"
	"maps"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// ask sends a request to one address of the cluster.
func (c *pipeCluster) ask(address string, req kmsg.Request, login ...sasl.Mechanism) kmsg.Response {
	c.t.Helper()
	client := kafkatest.NewFranz(c.t, kgo.SeedBrokers(address), kgo.SASL(login...),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address) }))
	defer client.Close()
	resp, err := client.SeedBrokers()[0].Request(c.t.Context(), req)
	if err != nil {
		c.t.Fatalf("%s to %s: %v", kmsg.NameForKey(req.Key()), address, err)
	}
	return resp
}

// wantAdvertised checks what the node at address says of all three nodes, each of which leads a
// partition of topic t and coordinates a group. want lacks the nodes without the listener.
func (c *pipeCluster) wantAdvertised(address string, want map[int32]string) {
	c.t.Helper()
	resp := c.ask(address, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}}).(*kmsg.MetadataResponse)
	brokers := map[int32]string{}
	for _, b := range resp.Brokers {
		brokers[b.NodeID] = fmt.Sprint(b.Host, ":", b.Port)
	}
	if _, listed := want[resp.ControllerID]; !maps.Equal(brokers, want) || !listed || len(resp.Topics[0].Partitions) != 3 {
		c.t.Fatalf("%s: Metadata = %+v, want brokers %v with the controller, and 3 partitions", address, resp, want)
	}
	for _, p := range resp.Topics[0].Partitions {
		leader, code := p.Replicas[0], int16(0)
		if want[leader] == "" {
			leader, code = -1, kerr.ListenerNotFound.Code
		}
		if p.Leader != leader || p.ErrorCode != code || len(p.OfflineReplicas) != 3-len(want) {
			c.t.Errorf("%s: partition = %+v, want leader %d, code %d and %d offline", address, p, leader, code, 3-len(want))
		}
	}
	// Consecutive names hash to consecutive partitions.
	found := c.ask(address, &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"a", "b", "c"}}).(*kmsg.FindCoordinatorResponse)
	coordinators, unavailable := map[int32]string{}, 0
	for _, g := range found.Coordinators {
		if g.ErrorCode == kerr.CoordinatorNotAvailable.Code {
			unavailable++
		} else {
			coordinators[g.NodeID] = fmt.Sprint(g.Host, ":", g.Port)
		}
	}
	if !maps.Equal(coordinators, want) || unavailable != 3-len(want) {
		c.t.Errorf("%s: coordinators = %v and %d unavailable, want %v", address, coordinators, unavailable, want)
	}
}

func TestClusterAdvertisesTheClientsListener(t *testing.T) {
	// A broker probes its advertised address on the real network, so those ports must be the test's.
	advertised := map[string]string{"1": freeAddr(t), "2": freeAddr(t), "3": freeAddr(t)}
	addOutside := func(cfg *broker.Config) {
		node := cfg.Listen[len(cfg.Listen)-1:] // the last digit of its port
		cfg.Listeners = []broker.ListenerConfig{{Name: "outside", Listen: "127.0.0.1:929" + node, Advertise: advertised[node]}}
	}
	inside := map[int32]string{1: "127.0.0.1:9091", 2: "127.0.0.1:9092", 3: "127.0.0.1:9093"}
	outside := map[int32]string{1: advertised["1"], 2: advertised["2"]}
	withPipeCluster(t, func(cfg *broker.Config) {
		cfg.Settings["offsets.topic.num.partitions"], cfg.Settings["leader.imbalance.check.interval.seconds"] = "3", "1"
		if cfg.Listen != inside[3] {
			addOutside(cfg)
		}
	}, func(c *pipeCluster) {
		pass(time.Second)
		c.ask(inside[1], &kmsg.CreateTopicsRequest{TimeoutMillis: 10_000, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 3, ReplicationFactor: 3}}})
		c.ask(inside[1], &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"a"}})
		check := func() {
			pass(time.Minute) // until the preferred replicas lead
			for node := 1; node <= 3; node++ {
				cfg := c.Config(node)
				c.wantAdvertised(cfg.Listen, inside)
				for _, l := range cfg.Listeners {
					c.wantAdvertised(l.Listen, outside)
				}
			}
		}
		check()
		c.roll(addOutside)
		outside[3] = advertised["3"]
		check()
	})
}

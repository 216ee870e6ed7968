//go:build integration

package e2e

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// lastSource is the node ID from which franz-go has last read a batch.
type lastSource struct{ atomic.Int32 }

func (s *lastSource) OnFetchBatchRead(broker kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.Store(broker.NodeID)
}

// A consumer reads from the follower in its rack, from the leader while that follower is cut off,
// and from the follower again afterward. It sees each record once, and no error.
func TestConsumerReadsFromFollowerInItsRack(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Links: true, Set: []string{noLeaderRebalance}})
	const follower = 2
	terminate(t, c.Node(follower))
	noError(t, c.StartWith(follower, func(cfg *brokerproc.Config) { cfg.Rack = "near" }))
	awaitNodes(t, c)
	p := newProducerOnCluster(t, c)
	for preferred(t, c, p.topic) == follower {
		p = newProducerOnCluster(t, c)
	}
	source := new(lastSource)
	consumer := newFranz(t, c.Node(0), kgo.Rack("near"), kgo.ConsumeTopics(p.topic.Name), kgo.WithHooks(source),
		kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(200*time.Millisecond), kgo.MetadataMinAge(50*time.Millisecond))
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	readFrom := func(node int) {
		t.Helper()
		for source.Store(0); int(source.Load()) != node+1; {
			offset := p.next()
			p.store(0, batch.Sequence(offset), 1)
			fetches := consumer.PollFetches(ctx)
			if records := fetches.Records(); fetches.Err() != nil || len(records) != 1 || records[0].Offset != int64(offset) {
				t.Fatalf("waiting for node %d: poll = %+v, %v; want offset %d", node+1, records, fetches.Err(), offset)
			}
		}
	}
	readFrom(follower)
	c.Links.Isolate(follower)
	readFrom(leaderOf(t, c, p.topic, follower))
	c.Links.Heal(follower)
	readFrom(follower)

	eventually(t, func() (bool, string) {
		const served = "oncemq_fetched_records_total"
		before := metric(t, c.Node(follower), served)
		got := runKcat(t, nil, "-C", "-e", "-q", "-b", c.Addr(0), "-t", p.topic.Name, "-X", "client.rack=near", "-f", ".")
		if len(got) != int(p.next()) {
			t.Fatalf("kcat read %d records, want %d", len(got), p.next())
		}
		read := metric(t, c.Node(follower), served) - before
		return read >= float64(len(got)), fmt.Sprintf("kcat read %v records from the follower", read)
	})
}

//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for one producer per message (fluent/fluent-plugin-kafka issue 406), on three
// nodes. Every new leader has exactly the producers that the first leader kept at the limit, a
// steady producer gets no errors, and an evicted producer can continue.
func TestProducerEvictionsSurviveLeaderChanges(t *testing.T) {
	t.Parallel()
	const limit, most = "producer.id.max.per.partition", 40
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3,
		Set: []string{noLeaderRebalance, fmt.Sprintf("%s=%d", limit, most), "producer.id.eviction.min.age.ms=4"}})
	steady := newProducerOnCluster(t, c)
	var offsets []batch.Offset // of the steady producer's batches
	produceNext := func() {
		offsets = append(offsets, steady.next())
		steady.store(0, batch.Sequence(len(offsets)-1), 1)
	}
	var once []*producer
	for range 3 * most {
		produceNext()
		once = append(once, steady.sibling())
		once[len(once)-1].storeWhenAllowed(0, 0, 1, codeNotEnoughReplicas)
	}
	first, last := once[0], once[len(once)-1]
	kept := steady.activeProducers()
	if len(kept) > most || slices.Contains(kept, first.id) || !slices.Contains(kept, last.id) {
		t.Fatalf("producers = %d, want at most %d, without %d and with %d", kept, most, first.id, last.id)
	}
	for _, change := range leaderChanges {
		change(steady, c)
		if now := steady.activeProducers(); !slices.Equal(now, kept) {
			t.Fatalf("producers on the new leader = %d, want %d", now, kept)
		}
		for i := len(offsets) - 5; i < len(offsets); i++ {
			steady.retry(0, batch.Sequence(i), 1, offsets[i])
		}
		produceNext()
		first.c, last.c = steady.c, steady.c
		last.gapAtNewLeader(0, 7)
	}
	// A new leader evicts nothing for a minute, because it cannot trust the previous leader's
	// clock.
	raiseLimit := []kadm.AlterConfig{{Name: limit, Value: new(fmt.Sprint(most + 1))}}
	if altered, err := kadm.NewClient(newFranz(t, c.Node(0))).AlterBrokerConfigs(t.Context(), raiseLimit); err != nil || altered[0].Err != nil {
		t.Fatalf("raise the producer limit: %+v, %v", altered, err)
	}
	// its earlier batches may have gone to the previous leader
	first.rejected(0, 7, 1, codeNotLeader)
	first.storeWhenAllowed(0, 7, 1, codeNotEnoughReplicas)
	first.retry(0, 7, 1, first.next()-1)
	steady.mustHold(t, steady.c, 0)
}

// activeProducers returns the IDs in the partition's producer state, in ascending order.
func (p *producer) activeProducers() (ids []batch.ProducerID) {
	p.t.Helper()
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: p.topic.Name, Partitions: []int32{p.partition}}}
	resp, err := rawclient.Roundtrip[*kmsg.DescribeProducersResponse](p.c, req)
	if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		p.t.Fatalf("DescribeProducers = %+v, %v", resp, err)
	}
	for _, known := range resp.Topics[0].Partitions[0].ActiveProducers {
		ids = append(ids, batch.ProducerID(known.ProducerID))
	}
	slices.Sort(ids)
	return ids
}

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// A producer for each message (fluent/fluent-plugin-kafka issue 406), on three nodes: each leader remembers just those that the first
// one has kept at the cap, a steady producer sees no error at any of them, and one that was forgotten may go on.
func TestEvictionsAcrossLeaders(t *testing.T) {
	const limit, most = "producer.id.max.per.partition", 40
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3,
		Set: []string{leadersStay, fmt.Sprintf("%s=%d", limit, most), "producer.id.eviction.min.age.ms=4"}})
	steady := newProducerOnCluster(t, c)
	var offsets []batch.Offset // of its batches
	goOn := func() {
		offsets = append(offsets, steady.next())
		steady.store(0, batch.Sequence(len(offsets)-1), 1)
	}
	var once []*producer
	for range 3 * most {
		goOn()
		once = append(once, steady.beside())
		once[len(once)-1].storeWhenAllowed(0, 0, 1, codeNotEnoughReplicas)
	}
	first, last := once[0], once[len(once)-1]
	kept := steady.remembered()
	if len(kept) > most || slices.Contains(kept, first.id) || !slices.Contains(kept, last.id) {
		t.Fatalf("remembered are %d, want at most %d, without %d and with %d", kept, most, first.id, last.id)
	}
	for _, change := range leaderChanges {
		change(steady, c)
		if now := steady.remembered(); !slices.Equal(now, kept) {
			t.Fatalf("the next leader remembers %d, and the first one %d", now, kept)
		}
		for i := len(offsets) - 5; i < len(offsets); i++ {
			steady.again(0, batch.Sequence(i), 1, offsets[i])
		}
		goOn()
		first.c, last.c = steady.c, steady.c
		last.gapAtNewLeader(0, 7)
	}
	// A new leader evicts nobody for a minute, since it cannot know how exact the clock of the last one was.
	room := []kadm.AlterConfig{{Name: limit, Value: new(fmt.Sprint(most + 1))}}
	if altered, err := kadm.NewClient(newFranz(t, c.Node(0))).AlterBrokerConfigs(t.Context(), room); err != nil || altered[0].Err != nil {
		t.Fatalf("raise the cap: %+v, %v", altered, err)
	}
	first.refused(0, 7, 1, codeNotLeader) // its beginning might lie with the last leader
	first.storeWhenAllowed(0, 7, 1, codeNotEnoughReplicas)
	first.again(0, 7, 1, first.next()-1)
	steady.mustHold(t, steady.c, 0)
}

// remembered are the producers that the partition knows, ascending.
func (p *producer) remembered() (ids []batch.ProducerID) {
	p.t.Helper()
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: p.topic.Name, Partitions: []int32{p.partition}}}
	answer, err := rawclient.Roundtrip[*kmsg.DescribeProducersResponse](p.c, req)
	if err != nil || answer.Topics[0].Partitions[0].ErrorCode != 0 {
		p.t.Fatalf("describe the producers: %+v, %v", answer, err)
	}
	for _, known := range answer.Topics[0].Partitions[0].ActiveProducers {
		ids = append(ids, batch.ProducerID(known.ProducerID))
	}
	slices.Sort(ids)
	return ids
}

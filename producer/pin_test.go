package producer

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestPinnedProducerWritesOnlyToItsTopicAndInTime(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopic("t", 1)

	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.Addrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	metadata, err := admin.Metadata(t.Context(), "t")
	if err != nil {
		t.Fatal(err)
	}
	clusterID, topicID := metadata.Cluster, metadata.Topics["t"].ID

	// The pin expires between the first attempt and its retry.
	var attempts atomic.Int32
	afterOneAttempt := func() bool { return attempts.Add(1) > 1 }
	never := func() bool { return false }

	for _, c := range []struct {
		pin          producerconfig.Pin
		loseResponse bool
		failure      string
		records      int
	}{
		{pin: producerconfig.Pin{ClusterID: "restored", TopicID: topicID, Expired: never}, failure: `not to "restored"`},
		{pin: producerconfig.Pin{ClusterID: clusterID, TopicID: [16]byte{1}, Expired: never}, failure: "another ID"},
		{pin: producerconfig.Pin{ClusterID: clusterID, TopicID: topicID, Expired: never}, records: 1},
		{pin: producerconfig.Pin{ClusterID: clusterID, TopicID: topicID, Expired: afterOneAttempt}, loseResponse: true, failure: "has passed", records: 2},
	} {
		if c.loseResponse {
			cluster.DropNextProduceResponse()
		}

		pinned := Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Pin = &c.pin }))
		p := open(t, cluster.BootstrapServers(), "enable.idempotence=false", pinned)
		_, err := p.Send(t.Context(), Record{Topic: "t"})

		if c.failure != "" {
			wantOutcome(t, err, map[bool]error{false: ErrNotStored, true: ErrInDoubt}[c.loseResponse], producerconfig.ErrPinned)
		}
		if records := len(cluster.Records("t")); records != c.records || err != nil && (c.failure == "" || !strings.Contains(err.Error(), c.failure)) {
			t.Errorf("the topic has %d records after the error %v, want %d and %q", records, err, c.records, c.failure)
		}
	}
}

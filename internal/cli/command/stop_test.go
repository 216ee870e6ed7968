package command

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A node without a quorum fails a pending request with REQUEST_TIMED_OUT when it stops.
func TestStopWithoutQuorumTimesOutPendingRequest(t *testing.T) {
	members := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, admin := newClient(t, kgo.SeedBrokers(members[0].o.listen))
	awaitMetadata(ctx, t, admin, func(m kadm.Metadata) bool { return len(m.Brokers) == 3 })
	members[1].shutdown(t)
	members[2].shutdown(t)
	waiting, other := dial(t, members[0].o.listen, members[0].ended), dial(t, members[0].o.listen, members[0].ended)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Version, create.TimeoutMillis = 5, 60_000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "t", 1, 3
	create.Topics = append(create.Topics, topic)
	if err := waiting.Send(create); err != nil {
		t.Fatal(err)
	}
	for range 20 { // give the broker time to read the request
		if _, err := other.Metadata(); err != nil {
			t.Fatal(err)
		}
	}
	members[0].stop()
	response, err := waiting.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if code := response.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode; code != kerr.RequestTimedOut.Code {
		t.Errorf("pending request: code = %d, want REQUEST_TIMED_OUT", code)
	}
	members[0].shutdown(t)
}

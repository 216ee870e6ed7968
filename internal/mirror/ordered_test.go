package mirror_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// createPayApartFromCoordinator creates pay with one replica, on a node that does not coordinate jobs.
func (s *site) createPayApartFromCoordinator() {
	s.t.Helper()
	s.Admin.FindGroupCoordinators(s.t.Context(), "jobs") // creates __consumer_offsets
	s.pause(5 * time.Second)
	coordinator := s.Admin.FindGroupCoordinators(s.t.Context(), "jobs")["jobs"]
	s.must(coordinator.Err)

	topic := kmsg.CreateTopicsRequestTopic{Topic: "pay", NumPartitions: -1, ReplicationFactor: -1}
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{coordinator.NodeID%3 + 1}}}
	req := kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: 10_000}
	resp, err := req.RequestWith(s.t.Context(), s.Kafka)
	s.must(err)
	s.must(kerr.ErrorForCode(resp.Topics[0].ErrorCode))
}

// workByValue runs a member of jobs until it gets no more records, and returns their values in order. It
// rejects those with the value "fails", and accepts the others.
func (s *site) workByValue() (values []string) {
	worker := s.newClient(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("pay"), kgo.WithDecompressor(decompressor{}))
	defer worker.Close()

	for {
		ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
		records := worker.PollFetches(ctx).Records()
		if cancel(); len(records) == 0 {
			return values
		}

		for _, r := range records {
			values = append(values, string(r.Value))
			if string(r.Value) == "fails" {
				r.Ack(kgo.AckReject)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
	}
}

// At the full size, the deliveries exceed 1 MiB, which was the limit of messages between nodes.
func TestSwitchOverAndRestoreKeepTheHeldKeysOfAFullQueue(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		held := testsize.Pick(500, share.UnfinishedMax)
		source, standby := w.startSite(3), w.startSite(1)
		source.createPayApartFromCoordinator()
		source.configureGroup("jobs", "share.order=key")
		source.startShareGroup("jobs", "pay")

		// The first key has accepted records before its hold, and another key has some after it.
		var records []*kgo.Record
		add := func(key string, values ...string) {
			for _, value := range values {
				records = append(records, &kgo.Record{Topic: "pay", Key: []byte(key), Value: []byte(value)})
			}
		}
		add("ann", "done", "fails", "second", "third")
		add("bob", "done", "done")
		for i := range held - 1 {
			add(fmt.Sprint("customer", i), "fails")
		}
		w.send(source.newClient(kgo.ProducerBatchMaxBytes(16<<10)), records...)

		if got := len(source.workByValue()); got != held+3 {
			t.Fatalf("the source delivered %d records, want %d", got, held+3)
		}
		source.configureGroup("jobs", "share.paused=true")
		exported := source.ExportShareGroups(t.Context(), adminclient.GroupSet{adminclient.AnyCoordinator: {"jobs"}})["jobs"]
		w.must(exported.Err)
		if size := len(*exported.Value[0].Deliveries); size < 9*held {
			t.Fatalf("the deliveries have %d bytes, want at least 9 for each of %d keys", size, held)
		}

		c := w.startCaughtUp(source, standby)
		w.switchOver(w.config(source, standby))
		c.stop()
		standby.wantGroupConfigs("jobs", "share.order=key", "share.paused=true")
		standby.configureGroup("jobs", "share.paused")

		// The coordinator has the state at first, and the partition has it when the backup is made.
		for _, event := range []string{"promotion", "restore"} {
			if event == "restore" {
				standby.restore(standby.backUp(), backup.RestoreOptions{})
				standby.connect()
			}
			if got := standby.workByValue(); len(got) > 0 {
				t.Fatalf("%d records are delivered after the %s, want none", len(got), event)
			}
			if p := standby.jobsInPay(); p.Held != int64(held) || p.Blocked != 2 {
				t.Fatalf("after the %s, %d keys are held and %d records blocked, want %d and 2", event, p.Held, p.Blocked, held)
			}
		}

		at := adminapi.GroupPartition{Group: "jobs", Topic: "pay"}
		page, err := standby.Holds(t.Context(), adminapi.HoldsArguments{GroupPartition: at, Limit: 1})
		w.must(err)
		_, err = standby.Resolve(t.Context(), adminapi.ResolveArguments{
			GroupPartition: at, Skip: true, StateID: page.StateID, Heads: []adminapi.Head{page.Holds[0].Head},
		})
		w.must(err)
		if got := standby.workByValue(); !slices.Equal(got, []string{"second", "third"}) {
			t.Errorf("deliveries after skipping the first held key = %q, want its other records", got)
		}
	})
}

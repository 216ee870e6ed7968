package server_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// When a disk read hangs, its client is disconnected so that it looks for the new leader. A long
// poll only gets an early response.
func TestHungReadDisconnectsItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		h := servertest.Start(t, server.Config{}, node)
		defer h.Stop()
		disk := make(chan struct{})
		defer close(disk)
		node.At("t", 0).OnSearch = func() { <-disk }
		stuck, polling := h.Client(), h.Client()
		defer polling.Close()
		search := kmsg.NewPtrListOffsetsRequest()
		search.Version, search.ReplicaID = 1, -1
		search.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: 0}}}}
		stuck.Send(search)
		polling.Send(longFetch())
		<-time.After(time.Minute)
		start := time.Now()
		node.Hung.Store(true)
		polling.Receive()
		stuck.WantClosed()
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("disconnected after %v, want at most 2s", took)
		}
		polling.WantOpen()
	})
}

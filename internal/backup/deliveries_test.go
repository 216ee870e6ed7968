package backup

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// attempts has the delivery count with which each offset has first arrived.
type attempts map[int64]int32

// workExcept is a member of the group "workers" until it has got all wanted offsets of orders/0. It
// accepts every record but failing, and must get no others.
func (n *testNode) workExcept(failing int64, want attempts) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addr()), kgo.ShareGroup("workers"), kgo.ConsumeTopics("orders"),
		kgo.FetchMaxWait(10*time.Millisecond), kgo.MetadataMinAge(10*time.Millisecond))
	noError(n.t, err)
	defer client.Close()

	got := attempts{}
	for len(got) < len(want) {
		fetches := client.PollFetches(ctx)
		noError(n.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			got[r.Offset] = r.DeliveryCount()
			if r.Offset == failing {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
	}
	noError(n.t, client.FlushAcks(ctx))

	if !maps.Equal(got, want) {
		n.t.Fatalf("delivery counts by offset = %v, want %v", got, want)
	}
}

// firstAttempts returns the first delivery of each offset from first to before next.
func firstAttempts(first, next int64) attempts {
	all := attempts{}
	for offset := first; offset < next; offset++ {
		all[offset] = 1
	}
	return all
}

// startStuckQueue returns a node whose share group has accepted the offsets up to 19 except 3, which is
// therefore its start offset. That record's delay outlasts the test.
func startStuckQueue(t *testing.T) *testNode {
	t.Parallel()
	n := startFilledNode(t)
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.retry.backoff.ms", Value: new("300000")}},
	}}}
	resp, err := req.RequestWith(t.Context(), n.client)
	if noError(t, err); resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("IncrementalAlterConfigs = %+v", resp)
	}

	n.workExcept(3, firstAttempts(0, 20))
	return n
}

// wantPosition checks that the group gets exactly the records from next to the log's end at 22, and then
// has a start offset in orders/0.
func (n *testNode) wantPosition(start, next int64) {
	n.t.Helper()
	n.workExcept(-1, firstAttempts(next, 22))
	if got := n.sharePosition().Start; int64(got) != start {
		n.t.Errorf("the start offset is %d, want %d", got, start)
	}
}

func TestRestoredQueueKeepsWhatItAcceptedAfterAFailingRecord(t *testing.T) {
	n, disk := startStuckQueue(t), memfs.New()
	n.produce("orders", 2)
	n.backUp(disk)

	// The second backup is made before a member has fetched, so only the coordinator has the deliveries.
	restored, r := startRestored(t, disk)
	if len(r.Lowered)+len(r.Raised) > 0 || !r.HasDeliveries {
		t.Errorf("restore = %+v, want deliveries and no moved offsets", r)
	}
	second := memfs.New()
	restored.backUp(second)
	restoredTwice, _ := startRestored(t, second)

	restored.wantPosition(3, 20)
	restoredTwice.wantPosition(3, 20)
}

// What a member wrote for such a record could be missing in a partition that was downloaded before.
func TestRestoredQueueRepeatsWhatItAcceptedDuringTheBackup(t *testing.T) {
	n, disk := startStuckQueue(t), memfs.New()
	n.produce("orders", 2)

	offsets, _ := n.Node().Topics().ByName(metadata.OffsetsTopic)
	reached, accepted := make(chan struct{}), make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	o := n.options(disk)
	o.Source = hookedSource{n, func(a adminapi.DescribeLogArguments) error {
		if a.Topic != offsets.ID && a.SharesAfter == nil {
			reach()
			select {
			case <-accepted:
			case <-t.Context().Done():
			}
		}
		return nil
	}}

	result := make(chan error, 1)
	go func() {
		_, err := Run(t.Context(), o)
		reach()
		result <- err
	}()
	<-reached
	n.wantPosition(3, 20)
	close(accepted)
	noError(t, <-result)

	restored, _ := startRestored(t, disk)
	restored.wantPosition(3, 20)
}

// hookedSource calls before ahead of each DescribeLog, which it may fail.
type hookedSource struct {
	*testNode
	before func(adminapi.DescribeLogArguments) error
}

func (s hookedSource) DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	if err := s.before(a); err != nil {
		return adminapi.LogRange{}, err
	}
	return s.testNode.DescribeLog(ctx, node, a)
}

func TestPartitionThatCannotExportItsSharesIsUnavailable(t *testing.T) {
	n, disk := startStuckQueue(t), memfs.New()
	n.produce("orders", 2)
	n.backUp(disk)
	before := storedOrders(t, disk)
	n.produce("orders", 1)

	o := n.options(disk)
	o.Source = hookedSource{n, func(a adminapi.DescribeLogArguments) error {
		if a.SharesAfter != nil && a.Partition == 0 {
			return errors.New("injected failure")
		}
		return nil
	}}
	if _, err := Run(t.Context(), o); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("Run = %v, want ErrUnavailable", err)
	}

	o.SkipUnavailable = true
	_, err := Run(t.Context(), o)
	if noError(t, err); storedOrders(t, disk).AsOf != before.AsOf {
		t.Errorf("the partition counts as copied at %v, want it skipped", storedOrders(t, disk).AsOf)
	}
	restored, _ := startRestored(t, disk)
	restored.wantPosition(3, 20)
}

func TestRestoredQueueFollowsAResetThatItsPartitionHasNotSeen(t *testing.T) {
	n, disk := startStuckQueue(t), memfs.New()
	n.produce("orders", 2)
	n.setShareOffset(10)
	n.backUp(disk)

	restored, _ := startRestored(t, disk)
	restored.wantPosition(22, 10)
}

func TestBackupBelowVersion6HasOnlyStartOffsets(t *testing.T) {
	n, disk := startNode(t, memfs.New(), brokerAtVersion5), memfs.New()
	n.create("orders", 1)
	n.produce("orders", 22)
	n.setShareOffset(5)

	// A node that supports only version 5 would not know the question.
	o := n.options(disk)
	o.Source = hookedSource{n, func(a adminapi.DescribeLogArguments) error {
		if a.SharesAfter != nil {
			return errors.ErrUnsupported
		}
		return nil
	}}
	_, err := Run(t.Context(), o)
	noError(t, err)

	restored, r := startRestored(t, disk)
	if r.HasDeliveries {
		t.Error("the restore claims to have deliveries")
	}
	restored.wantPosition(22, 5)
}

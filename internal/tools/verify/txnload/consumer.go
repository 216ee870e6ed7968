package txnload

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

func payloadOf(v txnhistory.Value) []byte {
	return workload.Payload(history.Value{Producer: int32(v.Transaction), Number: v.Index})
}

// valueOf is the inverse of payloadOf. Any other payload gets a value that was never sent.
func valueOf(payload []byte) txnhistory.Value {
	v, err := workload.ParsePayload(payload)
	if err != nil {
		return txnhistory.Value{Transaction: txnhistory.None}
	}
	return txnhistory.Value{Transaction: txnhistory.ID(v.Producer), Index: v.Number}
}

// fetched is what a read_committed consumer makes of one response.
type fetched struct {
	records                         []txnhistory.Record
	next, lastStable, highWatermark batch.Offset
}

// fetch reads about maxBytes of a partition with read_committed, without waiting for records.
func (l *load) fetch(ctx context.Context, c *workload.Client, partition int32, from batch.Offset, maxBytes int32) (f fetched, err error) {
	var p kgo.FetchPartition
	err = workload.Retry(ctx, c.Timeout, func(ctx context.Context) (err error) {
		p, f.next, err = c.Consume(ctx, l.topic, partition, from, maxBytes)
		return err
	})
	if err != nil {
		return f, fmt.Errorf("%s: %w", kmsg.Fetch.Name(), err)
	}

	f.lastStable = batch.Offset(p.LastStableOffset)
	f.highWatermark = batch.Offset(p.HighWatermark)
	for _, r := range p.Records {
		f.records = append(f.records, txnhistory.Record{Offset: batch.Offset(r.Offset), Value: valueOf(r.Value)})
	}
	return f, nil
}

// groupOffset returns a group's offset for a partition, once no transaction has a pending one.
func (in *instance) groupOffset(ctx context.Context, group string, partition int32) (txnhistory.GroupOffset, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = true
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: in.topic.Name, TopicID: in.topic.ID, Partitions: []int32{partition}}}}}
	resp, err := in.call(ctx, workload.GroupCoordinator(group), req)
	if err != nil {
		return txnhistory.NoOffset, err
	}

	p := resp.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0]
	got := txnhistory.GroupOffset{Offset: batch.Offset(p.Offset), By: txnhistory.None}
	if by, err := strconv.ParseInt(*cmp.Or(p.Metadata, new("")), 10, 32); err == nil {
		got.By = txnhistory.ID(by)
	}
	return got, nil
}

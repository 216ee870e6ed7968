package txnload

import (
	"cmp"
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
)

// recordBytes is the size of a record's value.
const recordBytes = 100

func payloadOf(v txnhistory.Value) []byte {
	return history.AppendPayload(nil, history.Value{Producer: int32(v.Transaction), Number: v.Index}, recordBytes)
}

// valueOf is the inverse of payloadOf. Any other payload gets a value that was never sent.
func valueOf(payload []byte) txnhistory.Value {
	v, err := history.ParsePayload(payload)
	if err != nil || len(payload) != recordBytes {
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
func (c *client) fetch(ctx context.Context, partition int32, from batch.Offset, maxBytes int32) (f fetched, err error) {
	err = c.call(ctx, kmsg.Fetch, leaderOf(partition), func(b *kgo.Broker) error {
		req := rawclient.FetchRequest(0, c.topic, partition, from, 0)
		req.IsolationLevel, req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = 1, maxBytes, maxBytes
		resp, err := req.RequestWith(ctx, b)
		switch {
		case err != nil:
			return err
		case resp.ErrorCode != 0:
			return kerr.ErrorForCode(resp.ErrorCode)
		case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
			return errNoResult
		}
		p, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: int64(from), IsolationLevel: kgo.ReadCommitted()},
			&resp.Topics[0].Partitions[0], c.conns.OptValue(kgo.WithDecompressor).(kgo.Decompressor), nil)
		f = fetched{nil, batch.Offset(next), batch.Offset(p.LastStableOffset), batch.Offset(p.HighWatermark)}
		for _, r := range p.Records {
			f.records = append(f.records, txnhistory.Record{Offset: batch.Offset(r.Offset), Value: valueOf(r.Value)})
		}
		return p.Err
	})
	return f, err
}

// groupOffset returns a group's offset for a partition, once no transaction has a pending one.
func (c *client) groupOffset(ctx context.Context, group string, partition int32) (got txnhistory.GroupOffset, err error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.RequireStable = true
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: c.topic.Name, TopicID: c.topic.ID, Partitions: []int32{partition}}}}}
	err = c.call(ctx, kmsg.OffsetFetch, groupCoordinator(group), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		switch {
		case err != nil:
			return err
		case len(resp.Groups) != 1:
			return errNoResult
		}
		g := resp.Groups[0]
		if g.ErrorCode != 0 || len(g.Topics) != 1 || len(g.Topics[0].Partitions) != 1 {
			return cmp.Or(kerr.ErrorForCode(g.ErrorCode), errNoResult)
		}
		p := g.Topics[0].Partitions[0]
		got = txnhistory.GroupOffset{Offset: batch.Offset(p.Offset), By: txnhistory.None}
		if by, err := strconv.ParseInt(*cmp.Or(p.Metadata, new("")), 10, 32); err == nil {
			got.By = txnhistory.ID(by)
		}
		return kerr.ErrorForCode(p.ErrorCode)
	})
	return got, err
}

package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// keyedPartition is a request.Partition that supports wire.KeyCoverageRequest.
type keyedPartition interface {
	KeyCoverage(ctx context.Context, from batch.Offset) (wire.KeyCoverage, error)
	LearnKeys(ctx context.Context, from batch.Offset, fence partition.Fence) error
}

// coverageQuery is one partition's part of a wire.KeyCoverageRequest.
type coverageQuery struct {
	from  batch.Offset
	fence partition.Fence   // nil unless the partition is to learn keys
	found *wire.KeyCoverage // the result
}

// findCoverage runs the coverageQuery of a partition whose leader is confirmed.
func (a *producerQuery) findCoverage(ctx context.Context, h *Handler) {
	replica, supported := a.replica.(keyedPartition)
	if a.keys == nil || a.code != errcode.None || !supported {
		return
	}

	coverage, err := replica.KeyCoverage(ctx, a.keys.from)
	if err == nil && a.keys.fence != nil && coverage.Learns {
		err = replica.LearnKeys(ctx, a.keys.from, a.keys.fence)
	}
	if err != nil {
		code := errcode.OfRead(err)
		a.reject(code, h.ErrorMessage(code, err))
		return
	}
	a.keys.found = &coverage
}

func (q *coverageQuery) addTo(row *kmsg.DescribeProducersResponseTopicPartition) {
	if q != nil && q.found != nil {
		wire.SetKeyCoverage(row, *q.found)
	}
}

package sharecalls

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// recordKeysTimeout is how long a leader starts reads for the record keys of one page.
const recordKeysTimeout = time.Second

// ShareHolds implements request.Node.
func (s *Service) ShareHolds(ctx context.Context, p metadata.PartitionID, q share.HoldsQuery) (share.HoldsPage, error) {
	r, err := s.callVersion6(ctx, request{op: opHolds, to: p, group: q.Group, holds: q})
	return r.holds, err
}

// ResolveHolds implements request.Node.
func (s *Service) ResolveHolds(ctx context.Context, p metadata.PartitionID, resolution share.Resolution) ([]share.Resolved, error) {
	r, err := s.callVersion6(ctx, request{op: opResolve, to: p, group: resolution.Group, resolution: resolution})
	return r.resolved, err
}

// callVersion6 makes one call that a node below cluster version 6 would not understand.
func (s *Service) callVersion6(ctx context.Context, q request) (reply, error) {
	if err := s.parts.Node.Topics().Version().Require(metadata.Version6); err != nil {
		return reply{}, err
	}

	ctx, cancel := s.calls.WithTimeout(ctx)
	defer cancel()
	return s.calls.Call(ctx, q)
}

// serveHolds lists held keys in a local partition.
func (s *Service) serveHolds(ctx context.Context, q request) (reply, error) {
	replica, err := s.confirmedLeader(ctx, q.to)
	if err != nil || replica.Status().ShareGroups == 0 { // a question would start the partition's sharequeue.Leader
		return reply{}, err
	}

	holds, err := replica.Holds(ctx, q.group, q.holds.From, q.holds.Limit)
	if err != nil {
		return reply{}, err
	}

	page := share.HoldsPage{Holds: holds}
	if q.holds.RecordKeys && len(holds.Keys) > 0 {
		page.RecordKeys = s.readRecordKeys(ctx, replica, holds.Keys)
	}
	return reply{holds: page}, nil
}

// readRecordKeys returns share.HoldsPage.RecordKeys. The table of an ordered queue has only hashes, so
// the keys come from the log. An operator needs the holds most when something is wrong, so a read that
// fails or is slow only leaves keys out.
func (s *Service) readRecordKeys(ctx context.Context, replica Replica, holds []share.Hold) [][]byte {
	ctx, cancel := context.WithTimeoutCause(ctx, recordKeysTimeout, leadercall.ErrTimeout)
	defer cancel()

	keys := make([][]byte, len(holds))
	for first := 0; first < len(holds) && ctx.Err() == nil; {
		i := first
		note := func(r *record.Record) {
			for i < len(holds) && holds[i].Offset < r.Offset {
				i++
			}
			if i < len(holds) && holds[i].Offset == r.Offset {
				keys[i] = append([]byte{}, r.Key[:min(len(r.Key), share.KeyBytesMax+1)]...)
			}
		}

		next, err := s.read(ctx, replica, holds[first].Offset, func(b deadletter.Stored) { _ = b.Each(note) })
		if err != nil {
			next = holds[first].Offset + 1
		}
		for first < len(holds) && holds[first].Offset < next {
			first++
		}
	}
	return keys
}

// serveResolution applies an operator's decision in a local partition.
func (s *Service) serveResolution(ctx context.Context, q request) (reply, error) {
	replica, err := s.confirmedLeader(ctx, q.to)
	if err != nil {
		return reply{}, err
	}

	resolved, err := replica.Resolve(ctx, q.resolution)
	return reply{resolved: resolved}, err
}

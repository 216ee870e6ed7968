package sharecalls

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

var errOtherOffsetsTopic = errors.New("the nodes disagree about which topic is " + metadata.OffsetsTopic)

// Join implements sharequeue.Host.
func (h *host) Join(group string, done func(share.Reported, error)) {
	work := func(ctx context.Context) (reply, error) { return h.join(ctx, group) }
	h.startCall(group, "share group cannot join a partition; its fetches wait", work, func(r reply, err error) {
		done(share.Reported{Position: r.position, Parked: r.parked, Defaults: r.defaults}, err)
	})
}

// Report implements sharequeue.Host.
func (h *host) Report(group string, p share.Position, done func(share.Position, error)) {
	h.report(opReport, group, p, func(r reply, err error) { done(r.position, err) })
}

// Park implements sharequeue.Host.
func (h *host) Park(group string, p share.Position, done func(share.Position, bool, error)) {
	h.report(opPark, group, p, func(r reply, err error) { done(r.position, r.parked, err) })
}

func (h *host) report(op leadercall.Op, group string, p share.Position, done func(reply, error)) {
	h.counters.keep(group)

	work := func(ctx context.Context) (reply, error) {
		return h.call(ctx, request{op: op, group: group, position: p})
	}
	h.startCall(group, "failed to report a share group's start offset; retrying later", work, done)
}

func (h *host) startCall(group, failure string, work func(context.Context) (reply, error), done func(reply, error)) {
	start(h.Service, leadercall.Timeout, work, func(r reply, err error) {
		if err != nil {
			h.warn(failure, group, "error", err)
		}

		if r.position.Exists() {
			h.counters.keep(group)
		}
		done(r, err)
	})
}

func (h *host) join(ctx context.Context, group string) (reply, error) {
	// The first join is final, and share.auto.offset.reset may just have been set through another node.
	if err := h.parts.Node.Refresh(ctx); err != nil {
		return reply{}, err
	}
	view, broker := h.parts.Node.Topics(), h.parts.Node.EffectiveSettings()
	reset := share.ConfigOf(broker, view.ShareSettings(group, settings.CurrentShareDefaults)).Reset

	replica, status, err := h.leader(h.served)
	if err != nil {
		return reply{}, err
	}

	// As in Kafka, read_committed makes no difference: open transactions do not lower the offset.
	join := request{op: opJoin, group: group, position: share.Position{Start: status.HighWatermark}}
	switch {
	case reset.Earliest:
		join.position.Start = status.LogStart
		if !share.ConfigOf(broker, view.ShareSettings(group, settings.EarlierShareDefaults)).Reset.Earliest {
			join.earlierStart = status.HighWatermark
		}

	case reset.ByDuration:
		// A search reads the disk and may fail, which must not stop a group that has its position.
		r, err := h.call(ctx, request{op: opReport, group: group})
		if err != nil {
			return r, err
		}
		if r.position.Exists() { // only a join returns the group's defaults
			join.position.Start = r.position.Start
			break
		}

		log := share.Range{First: status.LogStart, Next: status.HighWatermark}
		join.position.Start, err = h.findTime(ctx, replica, log, h.parts.Node.ClusterTime().Add(-reset.Age))
		if err != nil {
			return reply{}, err
		}
	}

	return h.call(ctx, join)
}

// findTime returns the first offset in a range whose record is not older than a time, or its end.
func (s *Service) findTime(ctx context.Context, replica Replica, in share.Range, t time.Time) (batch.Offset, error) {
	oldest := max(t.UnixMilli(), 0)
	for at := in.First; at < in.Next; {
		first, err := replica.FindTime(at, in.Next, oldest)
		if err != nil || first >= in.Next {
			return in.Next, err
		}
		first = max(first, at) // the log may start inside the batch

		found := in.Next
		at, err = s.read(ctx, replica, first, func(stored deadletter.Stored) {
			unreadable := stored.Each(func(r *record.Record) {
				if r.Offset >= first && r.Timestamp >= oldest {
					found = min(found, r.Offset)
				}
			})
			if unreadable != nil { // its header says that it has such a record
				found = first
			}
		})
		if err != nil || found < in.Next {
			return found, err
		}
	}
	return in.Next, nil
}

// call passes a join or a report to the group's coordinator.
func (h *host) call(ctx context.Context, q request) (reply, error) {
	to, exists := h.coordinatorOf(q.group)
	if !exists {
		// This node's metadata may only be behind.
		if err := h.parts.Node.Refresh(ctx); err != nil {
			return reply{}, err
		}
		if to, exists = h.coordinatorOf(q.group); !exists {
			return reply{}, nil
		}
	}

	// The partition has been told of a timeout, and may have started its next call.
	if ctx.Err() != nil {
		return reply{}, context.Cause(ctx)
	}

	q.to = to
	q.from = h.served
	return h.calls.Call(ctx, q)
}

// coordinatorOf returns a group's partition of __consumer_offsets, if the metadata has that topic.
func (s *Service) coordinatorOf(group string) (_ metadata.PartitionID, exists bool) {
	topic, exists := s.parts.Node.Topics().ByName(metadata.OffsetsTopic)
	if !exists {
		return metadata.PartitionID{}, false
	}
	return metadata.PartitionID{Topic: topic.ID, Partition: coordination.PartitionOf(group, len(topic.Partitions))}, true
}

// servePosition runs a join or a report at the local coordinator.
func (s *Service) servePosition(ctx context.Context, q request) (reply, error) {
	if to, _ := s.coordinatorOf(q.group); to != q.to {
		return reply{}, errOtherOffsetsTopic
	}

	r, err := s.askCoordinator(ctx, q)
	if err != nil || r.position.Exists() {
		return r, err
	}

	// Both nodes may have missed that the topic was replaced, and its successor may have a position.
	if err := s.parts.Node.Refresh(ctx); err != nil {
		return reply{}, err
	}
	if to, _ := s.coordinatorOf(q.group); to != q.to {
		return reply{}, errOtherOffsetsTopic
	}
	return reply{}, nil
}

func (s *Service) askCoordinator(ctx context.Context, q request) (reply, error) {
	if q.op == opJoin {
		join := share.Join{Group: q.group, Topic: q.from.Topic, Partition: q.from.Partition, Proposed: q.position.Start, ProposedEarlier: q.earlierStart}
		r, err := s.parts.Coordinator.JoinShare(ctx, join)
		return reply{position: r.Position, parked: r.Parked, defaults: r.Defaults}, err
	}

	report := share.Report{Group: q.group, Topic: q.from.Topic, Partition: q.from.Partition, Position: q.position, Park: q.op == opPark}
	r, err := s.parts.Coordinator.ReportShare(ctx, report)
	return reply{position: r.Position, parked: r.Parked}, err
}

package txncalls

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Local implements Participants with a node's replicas and its group coordinator.
type Local struct {
	Replicas interface {
		Topics() *metadata.View
		Partition(topic [16]byte, index int32) (*partition.Replica, bool)
	}
	// Groups stands for the partitions of __consumer_offsets, and schedules their checks itself.
	Groups interface {
		WriteMarker(ctx context.Context, partition int32, m txn.Marker) error
		OpenTransactions(ctx context.Context, partition int32) ([]txn.Open, error)
	}
}

// find returns the replica of a partition that the node leads, and whether it holds offsets.
func (l Local) find(p txn.Participant) (_ *partition.Replica, offsets bool, _ error) {
	// Without the topic's name, a marker for __consumer_offsets could go to its replica, which
	// would confirm it although the offsets are still pending.
	t, known := l.Replicas.Topics().ByID(p.Topic)
	if !known || int(p.Partition) >= len(t.Partitions) {
		return nil, false, raftgroup.ErrNotLeader
	}

	replica, open := l.Replicas.Partition(p.Topic, p.Partition)
	if !open || !replica.Status().Ready {
		return nil, false, raftgroup.ErrNotLeader
	}
	return replica, t.Name == metadata.OffsetsTopic, nil
}

// WriteMarker implements Participants.
func (l Local) WriteMarker(ctx context.Context, p txn.Participant, m txn.Marker) error {
	replica, offsets, err := l.find(p)
	if err != nil {
		return err
	}
	if offsets {
		return l.Groups.WriteMarker(ctx, p.Partition, m)
	}

	done := make(markerResult, 1)
	s := partition.NewMarkerSubmission(m, done)
	if err := replica.Submit(s); err != nil {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		replica.Cancel(s)
		return context.Cause(ctx)
	}
}

// markerResult implements partition.Completion.
type markerResult chan error

func (markerResult) ReleaseBuffer()           {}
func (r markerResult) Done(ack partition.Ack) { r <- ack.Err }

// OpenTransactions implements Participants.
func (l Local) OpenTransactions(ctx context.Context, p txn.Participant) ([]txn.Open, error) {
	switch replica, offsets, err := l.find(p); {
	case err != nil:
		return nil, err
	case offsets:
		return l.Groups.OpenTransactions(ctx, p.Partition)
	default:
		return replica.OpenTransactions(ctx)
	}
}

// HasOpen implements Participants.
func (l Local) HasOpen(p txn.Participant) bool {
	replica, ok := l.Replicas.Partition(p.Topic, p.Partition)
	if !ok {
		return false
	}
	status := replica.Status()
	return status.Ready && status.OpenTransactions > 0
}

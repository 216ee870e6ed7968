package groups

import (
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// This file has what the APIs for a share group's offsets do with its deliveries. The copier of mirrors
// reads those on the source, and stores them with the start offsets on the destination.

// exportBytesMax limits the deliveries in one response. The client asks again for the partitions that
// did not fit.
const exportBytesMax = 8 * share.DeliveriesBytesMax

// exportBudget limits the deliveries that a request gathers from leaders, and those in its response.
// They differ where the coordinator has a newer state than a leader.
type exportBudget struct{ gathered, included byteBudget }

// forQuery returns b if a query asks for deliveries and can have them, and otherwise nil.
func (b *exportBudget) forQuery(q *shareOffsetsQuery, version metadata.Version) *exportBudget {
	if _, asks := wire.DeliveriesOf(&q.UnknownTags); !asks || version < metadata.Version6 {
		return nil
	}
	return b
}

// byteBudget grants up to exportBytesMax. It is safe for concurrent use.
type byteBudget struct{ asked, granted atomic.Int64 }

// reserve returns coordinator.ErrResponseFull unless there is room for more bytes. After that, it fails
// for any size.
func (b *byteBudget) reserve(bytes int) error {
	if b.asked.Add(int64(bytes)) > exportBytesMax {
		return coordinator.ErrResponseFull
	}
	b.granted.Add(int64(bytes))
	return nil
}

// progressIn is share.LeaderProgress.For, and also counts the deliveries of a stored position that the
// leader has yet to take.
func progressIn(leader share.LeaderProgress, stored share.Position) share.Progress {
	p := leader.For(stored)
	if stored.Deliveries != "" && stored.ID != leader.ID {
		log := share.Range{First: leader.LogStart, Next: leader.HighWatermark}
		p.Lag, p.DeadLetters = sharestate.NewGroup("", stored).Backlog(log, leader.Gaps)
	}
	return p
}

// importedDeliveries returns the deliveries in a partition of an AlterShareGroupOffsets request. Below
// cluster version 6 it ignores them, as older releases do.
func importedDeliveries(p *kmsg.AlterShareGroupOffsetsRequestTopicPartition, copier bool, version metadata.Version) (share.Deliveries, error) {
	encoded, _ := wire.DeliveriesOf(&p.UnknownTags)
	d := share.Deliveries(encoded)

	switch {
	case d == "" || version < metadata.Version6:
		return "", nil
	case !copier:
		return "", fmt.Errorf("%w: only the copier of a mirror may set deliveries", errcode.ErrInvalidRequest)
	case !sharestate.ValidDeliveries(d):
		return "", fmt.Errorf("%w: the deliveries are malformed", errcode.ErrInvalidRequest)
	}
	return d, nil
}

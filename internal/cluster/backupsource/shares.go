package backupsource

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// describeShares serves DescribeLog with SharesAfter, for a partition that this node leads.
func (s *Source) describeShares(ctx context.Context, id adminapi.LogID, after []byte) (r adminapi.LogRange, err error) {
	p, ok := s.cfg.Replica(id.Topic, id.Partition)
	if !ok {
		return r, raftgroup.ErrNotLeader
	}
	if err := p.ReadIndex(ctx); err != nil {
		return r, err
	}
	if p.Status().ShareGroups == 0 { // a question would start the partition's sharequeue.Leader
		return r, nil
	}

	groups, err := p.Shares().Progress(ctx)
	if err == nil {
		r.Shares, err = pageOf(groups, after, func(group string) (share.Progress, error) { return p.Shares().Export(ctx, group) })
	}
	if errors.Is(err, share.ErrNotLeader) {
		err = raftgroup.ErrNotLeader
	}
	return r, err
}

// pageOf exports the groups with the next state IDs after one, up to about adminapi.ChunkBytesMax.
func pageOf(groups []share.Progress, after []byte, export func(group string) (share.Progress, error)) (page []adminapi.SharePosition, _ error) {
	slices.SortFunc(groups, func(a, b share.Progress) int { return bytes.Compare(a.ID[:], b.ID[:]) })

	size := 0
	for _, g := range groups {
		if bytes.Compare(g.ID[:], after) <= 0 || size >= adminapi.ChunkBytesMax {
			continue
		}

		exported, err := export(g.Group)
		if err != nil {
			return nil, err
		}
		if exported.ID == g.ID { // otherwise the group has just been reset, deleted or parked
			page = append(page, adminapi.SharePosition{ID: g.ID[:], Start: int64(exported.Start), Deliveries: []byte(exported.Deliveries)})
			size += len(exported.Deliveries)
		}
	}
	return page, nil
}

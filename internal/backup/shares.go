package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file keeps what share groups have finished.
//
// A downloaded partition has the state of its share groups, but too late a one. It may call a record
// finished although the backup lacks its dead letter, or what a member wrote for it to another topic.
// The start offsets in __consumer_offsets are early enough, but one record that keeps failing holds
// its group's start offset back for good, and all accepted records after it would return.
//
// So a run asks each leader for the positions of its groups with their deliveries, before it downloads
// any partition but those of __consumer_offsets. A restore gives them to the coordinators, as the
// copier of a mirror does, and each partition takes them at its group's first join.

// exportedShares has the positions of a partition's share groups, or the reason why the run skips that
// partition.
type exportedShares struct {
	positions []adminapi.SharePosition
	err       error
}

// exportShares notes the positions of the share groups in some logs, for update. Below cluster version
// 6 it does nothing, because no coordinator could store their deliveries.
func (r *run) exportShares(ctx context.Context, logs []storedLog) error {
	if r.view.Version() < metadata.Version6 {
		return nil
	}

	results := make([]exportedShares, len(logs))
	err := forEach(ctx, len(logs), func(ctx context.Context, i int) error {
		positions, err := r.readShares(ctx, &logs[i])
		if err != nil && !r.skip(err) {
			return fmt.Errorf("copy %s: %w", &logs[i], err)
		}
		results[i] = exportedShares{positions: positions, err: err}
		return nil
	})

	r.shares = map[raftid.Group]exportedShares{}
	for i, l := range logs {
		r.shares[l.Group] = results[i]
	}
	return err
}

// readShares returns the positions of a partition's share groups, or none if its topic is deleted.
func (r *run) readShares(ctx context.Context, l *storedLog) (positions []adminapi.SharePosition, _ error) {
	arguments := adminapi.DescribeLogArguments{LogID: r.logID(l), SharesAfter: make([]byte, len(share.StateID{}))}
	for {
		var page adminapi.LogRange
		err := r.retry(ctx, func() (_ bool, err error) {
			page, _, err = r.describeAtLeader(ctx, arguments)
			return false, err
		})
		switch {
		case errors.Is(err, errDeleted):
			return nil, nil
		case err != nil:
			return nil, err
		case len(page.Shares) == 0:
			return positions, nil
		}

		positions = append(positions, page.Shares...)
		arguments.SharesAfter = page.Shares[len(page.Shares)-1].ID
	}
}

// sharePosition returns the position that the log's partition had under a state ID, if any.
func (l *storedLog) sharePosition(id share.StateID) (_ share.Position, found bool) {
	for _, p := range l.Shares {
		if bytes.Equal(p.ID, id[:]) {
			return share.Position{ID: id, Start: batch.Offset(p.Start), Deliveries: share.Deliveries(p.Deliveries)}, true
		}
	}
	return share.Position{}, false
}

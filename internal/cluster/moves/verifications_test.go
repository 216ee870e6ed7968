package moves

import (
	"context"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

func TestOnlyAnIntactReplicaThatWasReadCountsAsVerified(t *testing.T) {
	on := func(node int32) raftid.Replica { return metadata.ReplicaID(node, metadata.FirstIncarnation) }
	rows := map[int32]survey.Replica{
		1: {ID: on(1)},
		2: {ID: on(2), Unverified: true},
		3: {ID: on(3), Fault: leadertable.Corrupt},
		4: {ID: on(4) + 1}, // its successor
	}
	v := NewVerifications(func(_ context.Context, node int32, request survey.Request) ([]survey.Replica, error) {
		if row, up := rows[node]; up && request.Verify == 7 {
			return []survey.Replica{row}, nil
		}
		return nil, context.DeadlineExceeded
	})

	asked := []raftid.Replica{on(1), on(2), on(3), on(4), on(5)}
	if got := v.verifiedAmong(t.Context(), asked, metadata.PartitionID{}, 7); !slices.Equal(got, asked[:1]) {
		t.Errorf("verified = %x, want %x", got, asked[:1])
	}
}

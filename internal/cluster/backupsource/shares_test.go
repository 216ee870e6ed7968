package backupsource

import (
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestPagesOfAFullPartitionFitAResultAndHaveEachGroupOnce(t *testing.T) {
	const count = 150
	var groups []share.Progress
	for id := byte(count); id > 0; id-- {
		groups = append(groups, share.Progress{Group: string([]byte{id}), Position: share.Position{ID: share.StateID{id}}})
	}
	largest := share.Deliveries(strings.Repeat("x", share.DeliveriesBytesMax))
	export := func(group string) (share.Progress, error) {
		return share.Progress{Position: share.Position{ID: share.StateID{group[0]}, Deliveries: largest}}, nil
	}

	var ids []byte
	for after := make([]byte, len(share.StateID{})); ; {
		page, err := pageOf(groups, after, export)
		if err != nil || len(page)*len(largest) > adminapi.ResultBytesMax/2 {
			t.Fatalf("page of %d groups, error %v", len(page), err)
		}
		if len(page) == 0 {
			break
		}

		for _, p := range page {
			ids = append(ids, p.ID[0])
			after = p.ID
		}
	}
	if !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) != count || len(ids) != count {
		t.Errorf("the pages have the state IDs %v, want 1 to %d", ids, count)
	}
}

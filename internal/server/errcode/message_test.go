package errcode

import (
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// The messages for real dedupe decisions say what was expected and how much is missing.
func TestDecisionMessages(t *testing.T) {
	table := dedupe.New(dedupe.RulesVersion, 0)
	table.Record(batch.Identity{ID: 1, Epoch: 2, First: 0, Last: 41}, 0, 0)
	table.Record(batch.Identity{ID: 2, First: 0, Last: math.MaxInt32 - 1}, 100, 0)
	for _, x := range []struct {
		id   batch.Identity
		want string
	}{
		{batch.Identity{ID: 1, Epoch: 2, First: 57, Last: 60}, "expected sequence 42, got 57: 15 records before it are missing (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 2, First: 43, Last: 43}, "expected sequence 42, got 43: 1 record before it is missing (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 2, First: 40, Last: 43}, "expected sequence 42, got 40 to 43: not a retry of any of the last 5 batches; it is older or has different boundaries (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 3, First: 4, Last: 4}, "expected sequence 0, got 4: 4 records before it are missing, since epoch 3, which follows epoch 2, starts at 0 (producer 1, epoch 3)"},
		{batch.Identity{ID: 1, Epoch: 1, First: 42, Last: 42}, "expected epoch 2 or later, got 1: fenced by a newer instance of this producer (producer 1, epoch 1)"},
		{batch.Identity{ID: 2, First: 2, Last: 2}, "expected sequence 2147483647, got 2: 3 records before it are missing (producer 2, epoch 0)"},
		{batch.Identity{ID: 3, First: 7, Last: 9}, "expected sequence 0, got 7: 7 records before it are missing, since the producer is new to this partition (producer 3, epoch 0)"},
	} {
		if got := decisionMessage(table.Decide(x.id), x.id); got != x.want {
			t.Errorf("%+v:\n%s, want\n%s", x.id, got, x.want)
		}
	}
}

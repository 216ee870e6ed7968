package consume

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestOnlyTheEndOfTheSessionLosesTheLocksOfOtherPartitions(t *testing.T) {
	first, second := sharePartition{topicID: [16]byte{1}}, sharePartition{topicID: [16]byte{2}}
	for err, stillLocked := range map[error]bool{kerr.InvalidRecordState: true, sessionError{io.EOF}: false} {
		fail := func(context.Context, share.AckType, map[sharePartition][]share.Range) map[sharePartition]error {
			return map[sharePartition]error{first: err}
		}
		env := cmdutil.Env{Err: io.Discard, Now: func() time.Time { return time.Unix(1, 0) }}
		records := []delivery{{Record: new(kgo.Record), partition: first}, {Record: new(kgo.Record), partition: second}}
		held := holdRecords(records, fail, time.Minute, env.Reporter(), env.Now)

		held.markPrinted(1)
		held.accept(t.Context(), 1)
		if _, ok := held.peek(); ok != stillLocked {
			t.Errorf("after %v, the other partition's record is printed: %v, want %v", err, ok, stillLocked)
		}
	}
}

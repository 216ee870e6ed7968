package cli

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// countedMax is the largest N for which -o -N counts records, which reads them twice. A larger N
// counts offsets.
const countedMax = 10_000

// countLast returns where the last N records of partitions begin, if the range starts there. That is
// more than N offsets before the end if there are gaps. Partitions that cannot be searched in time
// have no result.
func (c *consumer) countLast(ctx context.Context, l *adminclient.Leaders, partitions []topicPartition, all map[topicPartition]bounds) adminclient.Results[topicPartition, int64] {
	n, _ := c.o.Range.Last()
	if n == 0 || n > countedMax {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalTimeout)
	defer cancel()
	byLeader := make(map[int32][]topicPartition)
	for _, at := range partitions {
		if b := all[at]; b.end-n > b.log.begin {
			byLeader[l.Of(at)] = append(byLeader[l.Of(at)], at)
		}
	}
	return adminclient.AskNodes(byLeader, func(_ int32, led []topicPartition) adminclient.Results[topicPartition, int64] {
		starts := make(adminclient.Results[topicPartition, int64])
		for _, at := range led {
			if start, ok := findLast(ctx, l, at, all[at].log.begin, all[at].end, int(n)); ok {
				starts[at] = adminclient.Result[int64]{Value: start}
			}
		}
		return starts
	})
}

// findLast returns the offset of the nth record before end, or begin if there are fewer. It reads
// backward in growing windows.
func findLast(ctx context.Context, l *adminclient.Leaders, partition topicPartition, begin, end int64, n int) (int64, bool) {
	const fetchBytes = 1 << 20
	for width := int64(n); end > begin; width = min(width, 1<<59) * 8 {
		from := max(end-width, begin)
		var last []int64 // at most n
		for at := from; at < end; {
			var records []*kgo.Record
			var ok bool
			if records, at, _, ok = fetchAt(ctx, l, partition, at, fetchBytes); !ok {
				return 0, false
			}
			for _, r := range records {
				if r.Offset < end && !r.Attrs.IsControl() {
					last = append(last[max(len(last)+1-n, 0):], r.Offset)
				}
			}
		}
		if len(last) == n {
			return last[0], true
		}
		end, n = from, n-len(last)
	}
	return begin, true
}

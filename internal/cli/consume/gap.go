package consume

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// A log ends with an offset gap if the last records of its last batch were dropped as duplicates.
// The client passes such a gap without telling, so a run with toEnd would wait for a record that
// never comes. When no records arrive, the run therefore reads the next batch of each partition
// itself.
//
// For example, a batch has the offsets 5 to 7, but 6 and 7 were duplicates. After record 5 the run
// waits at offset 6 for the end offset 8. A fetch at 6 returns that batch, which has no record from
// there on and ends at 8, so the partition is finished.
//
// Aborted batches are a gap too, if the end is a last stable offset before their marker. Such a gap
// can have any length, so the run keeps its progress from one fetch to the next.

// finishGaps finishes the partitions that have no record left before their end. After a failure the
// next call tries again, and poll reports a stall.
func (c *consumer) finishGaps(stop context.Context) {
	positions := c.unprobed()
	if len(positions) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(stop, cmdutil.OptionalTimeout)
	defer cancel()
	if c.prober == nil {
		// On the consumer's own connections a probe would wait behind its long polls.
		prober, err := cmdutil.ConnectToNodes(ctx, c.o.brokers, cmdutil.Env{Err: io.Discard}.Reporter(), kgo.ClientID(c.client.OptValue(kgo.ClientID).(string)))
		if err != nil {
			return
		}
		c.prober = prober
	}
	l, err := topicLeaders(ctx, c.prober, cmdutil.Env{Now: c.now}, c.o.topics)
	if err != nil {
		return
	}
	for _, partition := range slices.SortedFunc(maps.Keys(positions), topicPartition.Compare) {
		if ctx.Err() != nil || c.client.BufferedFetchRecords() > 0 {
			return
		}
		if !c.finishGap(ctx, l, partition, positions[partition]) {
			return
		}
	}
}

// finishGap follows the gap at from, and finishes the partition if the gap reaches its end. It
// returns false if the client is about to get a record.
func (c *consumer) finishGap(ctx context.Context, l *adminclient.Leaders, partition topicPartition, from int64) bool {
	for maxBytes := 1; ; maxBytes = recordclient.FetchBytes {
		records, next, header, err := c.fetchAt(ctx, l, partition, from, maxBytes, c.o.committedOnly())
		c.noteProbe(partition, err, len(l.Topics[partition.Topic].Partitions[partition.Partition].Replicas))
		if err != nil {
			return true
		}
		gapEnd := kgo.EpochOffset{Epoch: noEpoch, Offset: next}
		if len(records) > 0 {
			gapEnd.Offset = records[0].Offset
		}
		// A commit before the batch must not have its epoch, which may be newer.
		if int64(header.BaseOffset) < from {
			gapEnd.Epoch = int32(header.Term)
		}
		if finished := c.passGap(partition, from, gapEnd, len(records) > 0); finished || len(records) > 0 {
			return finished
		}
		from, c.lastFetch = next, c.now()
	}
}

// noteProbe keeps the error code of a probe. The client retries most codes without reporting them.
func (c *consumer) noteProbe(partition topicPartition, err error, replicas int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.reading[partition]
	if at == nil {
		return
	}
	code, _ := errors.AsType[*kerr.Error](err)
	if code == kerr.KafkaStorageError && at.code != code {
		c.reporter.Printf("%v is corrupt or offline at offset %d: %s (%d); see the broker's log", partition, at.next, code.Message, code.Code)
	}
	at.code, at.replicas = code, replicas
}

// unprobed returns the next offset of each partition that has not been probed there.
func (c *consumer) unprobed() map[topicPartition]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	positions := make(map[topicPartition]int64)
	for partition, at := range c.reading {
		if !at.probed {
			positions[partition] = at.next
		}
	}
	return positions
}

// passGap moves a partition that is still at from to the end of a gap, and finishes it if that is
// its end. atRecord says that a record follows the gap. A partition that was revoked counts as
// finished.
func (c *consumer) passGap(partition topicPartition, from int64, gapEnd kgo.EpochOffset, atRecord bool) (finished bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.reading[partition]
	if at == nil || at.next != from {
		return at == nil
	}
	at.probed = atRecord
	if gapEnd.Offset < at.end {
		c.offsetsDone, at.next = c.offsetsDone+gapEnd.Offset-at.next, gapEnd.Offset
		return false
	}
	c.offsetsDone += at.end - at.next
	c.scheduleCommit(partition, kgo.EpochOffset{Epoch: gapEnd.Epoch, Offset: at.end})
	c.finish(partition)
	c.pauseFinished()
	return true
}

var errNoBatch = errors.New("the leader served no batch")

// fetchAt fetches one batch, or as many as fit into maxBytes. It returns their records from offset
// from, the offset after the batches and the first header.
func (c *consumer) fetchAt(ctx context.Context, l *adminclient.Leaders, partition topicPartition, from int64, maxBytes int, committedOnly bool) (_ []*kgo.Record, next int64, first batch.Header, _ error) {
	fetch := recordclient.Fetch{
		Reads:     []recordclient.Read{{At: partition, TopicID: l.Topics[partition.Topic].ID, Offset: batch.Offset(from), BytesMax: maxBytes}},
		BytesMax:  maxBytes,
		Committed: committedOnly,
	}
	if l.Of(partition) < 0 || fetch.Send(ctx, l.Broker(partition)) != nil {
		return nil, 0, first, errNoBatch
	}
	read := fetch.Reads[0]
	if read.Err != nil {
		return nil, 0, first, read.Err
	}

	first, ok := batch.ParseHeader(read.Response.RecordBatches)

	// franz-go decodes the records, because they can take the place of those from the consumer's client.
	reading := kgo.ProcessFetchPartitionOpts{Topic: partition.Topic, Partition: partition.Partition, Offset: from, KeepControlRecords: true}
	if committedOnly {
		reading.IsolationLevel = kgo.ReadCommitted()
	}
	fetched, next := kgo.ProcessFetchPartition(reading, read.Response.FetchResponseTopicPartition, kgo.DefaultDecompressor(), nil)
	if !ok || fetched.Err != nil || next <= from {
		return nil, 0, first, errNoBatch
	}
	return fetched.Records, next, first, nil
}

// countedMax is the largest N for which -o -N counts records, which reads them twice. A larger N
// counts offsets.
const countedMax = 10_000

// countLast returns where the last N records of partitions begin, if the range starts there. That
// is more than N offsets before the end if there are gaps. Partitions that cannot be searched in
// time have no result.
func (c *consumer) countLast(ctx context.Context, l *adminclient.Leaders, partitions []topicPartition, all map[topicPartition]bounds) adminclient.Results[topicPartition, int64] {
	n, _ := c.o.Range.Last()
	if n == 0 || n > countedMax {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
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
			if start, ok := c.findLast(ctx, l, at, all[at].log.begin, all[at].end, int(n)); ok {
				starts[at] = adminclient.Result[int64]{Value: start}
			}
		}
		return starts
	})
}

// findLast returns the offset of the nth record before end, or begin if there are fewer. It reads
// backward in growing windows.
func (c *consumer) findLast(ctx context.Context, l *adminclient.Leaders, partition topicPartition, begin, end int64, n int) (int64, bool) {
	for width := int64(n); end > begin; width = min(width, 1<<59) * 8 {
		from := max(end-width, begin)
		var last []int64 // at most n
		for at := from; at < end; {
			var records []*kgo.Record
			var err error
			if records, at, _, err = c.fetchAt(ctx, l, partition, at, recordclient.FetchBytes, c.o.committedOnly()); err != nil {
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

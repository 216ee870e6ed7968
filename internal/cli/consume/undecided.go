package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// A corrupt partition with one replica rejects a read_committed fetch at a batch whose transaction
// has no known outcome, so that no application skips it unawares. Committed records may lie between
// many such batches. To save them, a run with toEnd takes the partition over from the client, and
// names each batch that it leaves out. A run in a group does not, since it would commit past them.

// passUndecided reads each partition that has a storage error up to its end or to corrupt records.
// Without a group, no other goroutine changes c.reading.
func (c *consumer) passUndecided(stop context.Context) error {
	if !c.o.committedOnly() || c.o.Group != "" {
		return nil
	}

	stuck := slices.DeleteFunc(slices.SortedFunc(maps.Keys(c.reading), topicPartition.Compare), func(p topicPartition) bool {
		return !c.reading[p].takenOver && !c.reading[p].unreadable()
	})
	if len(stuck) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(stop, cmdutil.OptionalTimeout)
	defer cancel()
	l, err := topicLeaders(ctx, c.prober, cmdutil.Env{Now: c.now}, c.o.topics)
	if err != nil {
		return nil // the next call tries again, and poll reports a stall
	}

	for _, partition := range stuck {
		if err := c.takeOver(stop, l, partition); err != nil {
			return err
		}
	}
	return nil
}

// takeOver prints a partition's committed records until a fetch fails.
func (c *consumer) takeOver(stop context.Context, l *adminclient.Leaders, partition topicPartition) error {
	for at := c.reading[partition]; c.reading[partition] != nil && !c.done(); {
		records, next, err := c.fetchDecided(stop, l, partition, at)
		if err != nil {
			return nil // finishGaps reports it
		}

		if !at.takenOver {
			at.takenOver = true
			c.client.PauseFetchPartitions(map[string][]int32{partition.Topic: {partition.Partition}})
		}
		at.code = nil

		fetched := kgo.FetchTopic{Partitions: []kgo.FetchPartition{{Records: records}}}
		if err := c.handleFetches(stop, kgo.Fetches{{Topics: []kgo.FetchTopic{fetched}}}); err != nil || stop.Err() != nil {
			return err
		}
		c.passGap(partition, at.next, kgo.EpochOffset{Epoch: noEpoch, Offset: next}, false)
		c.lastFetch = c.now()
		c.reportProgress()
	}
	return nil
}

// fetchDecided returns a partition's next committed records and the offset after them. If the next
// batch is undecided, it reports that batch and returns only the offset after it.
func (c *consumer) fetchDecided(stop context.Context, l *adminclient.Leaders, partition topicPartition, at *partitionState) ([]*kgo.Record, int64, error) {
	ctx, cancel := context.WithTimeout(stop, fetchStallTimeout)
	defer cancel()

	records, next, _, err := c.fetchAt(ctx, l, partition, at.next, recordclient.FetchBytes, true)
	if !errors.Is(err, kerr.KafkaStorageError) {
		return records, next, err
	}

	// An undecided batch is intact, so read_uncommitted gets it.
	undecided, end, header, intactErr := c.fetchAt(ctx, l, partition, at.next, 1, false)
	if intactErr != nil {
		return nil, 0, intactErr
	}

	// The first error may have been temporary, or about a later batch.
	records, next, _, err = c.fetchAt(ctx, l, partition, at.next, 1, true)
	if !errors.Is(err, kerr.KafkaStorageError) || !header.Transactional() {
		return records, next, err
	}

	undecided = slices.DeleteFunc(undecided, func(r *kgo.Record) bool { return r.Offset >= at.end || r.Attrs.IsControl() })
	if n := len(undecided); n > 0 {
		c.undecided += int64(n)
		c.reporter.Printf("%v: left out offsets %d to %d: the transaction of producer %d has no known outcome",
			partition, undecided[0].Offset, undecided[n-1].Offset, header.ProducerID)
	}
	return nil, end, nil
}

// undecidedError returns an error if the run has left out undecided records.
func (c *consumer) undecidedError() error {
	if c.undecided == 0 {
		return nil
	}
	return fmt.Errorf("left out %s that may or may not be committed; --isolation-level read_uncommitted prints those too",
		cmdutil.FormatRecords(c.undecided))
}

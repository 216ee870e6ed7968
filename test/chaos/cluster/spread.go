package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// A spreadTopic grows by one partition at a time, at even intervals over the run.
	spreadPartitionsFirst, spreadPartitionsLast = 2, 10
	// spreadKeyInterval is the time between two new keys of a spreadTopic.
	spreadKeyInterval = 25 * time.Millisecond
	// One copy in conflictOneIn has one of otherPayloads.
	conflictOneIn, otherPayloads = 40, 2
)

// spreadTopic is the topic of --spread-keys, in which each copy of a key goes to a random partition.
type spreadTopic struct {
	race
	content history.TopicContent // valid after readBack

	mu           sync.Mutex
	acknowledged []history.Copy
	stored       map[int64]bool // the keys of acknowledged
}

func (s *spreadTopic) isAcknowledged(key int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stored[key]
}

func (c *chaosTest) createSpread(ctx context.Context) error {
	anywhere := kgo.BasicConsistentPartitioner(func(string) func(*kgo.Record, int) int {
		return func(r *kgo.Record, partitions int) int { return int(r.Partition) % partitions }
	})
	c.spread = &spreadTopic{stored: make(map[int64]bool)}
	c.spread.race = race{
		c: c, name: "cluster-spread", interval: spreadKeyInterval, newRecord: c.spread.invoke, rejectsConflicts: !c.cfg.deadLetters,
		options: []kgo.Opt{kgo.RecordPartitioner(anywhere), kgo.MetadataMaxAge(metadataInterval)},
	}

	configs := map[string]string{"dedup.by": "header", "dedup.placement": c.cfg.placement}
	if c.cfg.spreadKeys != "topic" {
		configs["dedup.scope"] = c.cfg.spreadKeys
	}
	if c.cfg.deadLetters {
		configs["dedup.conflict"] = "dead-letter"
	}
	_, err := c.createTopic(ctx, 0, c.spread.name, spreadPartitionsFirst, configs)
	return err
}

func (s *spreadTopic) invoke(key history.Value, rng *rand.Rand) (*kgo.Record, func()) {
	// If conflicts are rejected, only an acknowledged key gets another payload. Otherwise that payload
	// could be stored first, and the racers would resend the usual one forever.
	if rng.IntN(conflictOneIn) == 0 && (!s.rejectsConflicts || s.isAcknowledged(key.Number)) {
		key.Producer = 1 + rng.Int32N(otherPayloads)
	}
	record := verify.CopyRecord(s.name, rng.Int32(), chaos.Pick(rng, verify.KeyHeader, "Idempotency-Key"), key)
	return record, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stored[key.Number] = true
		s.acknowledged = append(s.acknowledged, history.Copy{Value: key, Partition: record.Partition, Offset: batch.Offset(record.Offset)})
	}
}

// run produces and adds partitions until stop is closed and every key is acknowledged.
func (s *spreadTopic) run(ctx context.Context, stop <-chan struct{}) {
	client, err := s.newClient()
	if err != nil {
		s.c.Violate("%s: %v", s.name, err)
		return
	}
	defer client.Close()
	var racing sync.WaitGroup
	defer racing.Wait()
	racing.Go(func() { s.runRacers(ctx, stop, ^s.c.Seed) })
	interval := s.c.cfg.duration / spreadPartitionsLast
	for n := spreadPartitionsFirst + 1; n <= spreadPartitionsLast && chaos.Rest(ctx, stop, interval); n++ {
		s.repeat(ctx, fmt.Sprint("add partition ", n-1), func() error {
			resp, err := kadm.NewClient(client).UpdatePartitions(ctx, n, s.name)
			if errors.Is(resp.Error(), kerr.InvalidPartitions) { // an earlier attempt has added it
				return nil
			}
			return errors.Join(err, resp.Error())
		})
	}
}

// readBack reads the records and conflicts, and compares the records with the counters. All keys
// are stored by then, so a late request of a killed racer changes neither.
func (s *spreadTopic) readBack(ctx context.Context) error {
	client, err := s.newClient(adminclient.Options()...)
	if err != nil {
		return err
	}
	defer client.Close()
	reader := verify.NewTopicReader(client, s.name, s.c.Timeout)
	if s.content, err = reader.Content(ctx, s.acknowledged); err != nil {
		return err
	}
	for partition, log := range s.content.Logs {
		totals, err := reader.Totals(ctx, int32(partition))
		if err != nil {
			return err
		}
		if totals.Stored != int64(len(log.Records)) {
			s.c.Violate("%s/%d has %d records, but has counted %d as stored", s.name, partition, len(log.Records), totals.Stored)
		}
	}
	return nil
}

// check checks and reports the topic, and fails a run that has not exercised it.
func (s *spreadTopic) check() history.Result {
	result, copies := s.content.Check(s.acknowledged), s.content.Copies()
	var elsewhere, inGaps, conflicts int
	for _, a := range s.acknowledged {
		if stored := copies[a.Value.Number]; len(stored) == 1 && stored[0].Partition != a.Partition {
			if elsewhere++; a.Offset >= 0 {
				inGaps++
			}
			if stored[0].Value != a.Value {
				conflicts++
			}
		}
	}
	fmt.Fprintf(s.c.Out, "%s: %d keys stored in %d partitions, %d duplicates acknowledged; %d in another partition, "+
		"of which %d left a gap and %d were conflicts; %d kept conflicts, %d producers killed\n", s.name, len(copies),
		len(s.content.Logs), result.Repeats, elsewhere, inGaps, conflicts, len(s.content.Conflicts), s.kills.Load())
	if s.rejectsConflicts {
		fmt.Fprintf(s.c.Out, "%s: %d records failed for a conflict in their batch\n", s.name, s.rejected.Load())
		s.checkNoConflictAcknowledged()
		conflicts = int(s.rejected.Load())
	}
	if inGaps == 0 || inGaps == elsewhere || conflicts == 0 {
		s.c.Fail("inconclusive: %s needs conflicts, mixed batches and batches of only duplicates across partitions", s.name)
	}
	if !slices.ContainsFunc(s.content.Logs[spreadPartitionsFirst:], func(r history.Read) bool { return len(r.Records) > 0 }) {
		s.c.Fail("inconclusive: no added partition of %s has stored a record", s.name)
	}
	return harness.WithPrefix(result, s.name)
}

// checkNoConflictAcknowledged reports each acknowledgment of another payload than the stored one.
func (s *spreadTopic) checkNoConflictAcknowledged() {
	copies := s.content.Copies()
	for _, a := range s.acknowledged {
		if stored := copies[a.Value.Number]; len(stored) == 1 && stored[0].Value != a.Value {
			s.c.Violate("%s acknowledged a conflict with key %d", s.name, a.Value.Number)
		}
	}
}

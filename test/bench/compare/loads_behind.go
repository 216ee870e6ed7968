//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// warmUpReads lets Kafka's JIT compile the code that serves old records.
const warmUpReads = 6

// agedTopic is a topic that a consumer reads once.
type agedTopic struct {
	topic   string
	written time.Time
}

// measureBehind measures a consumer whose records were written some time ago.
//
// Every round has a topic of its own, since a second read would find what the first has cached. All
// topics are written first, so that the row waits only once. One more topic stands for the
// records that were written since. It replaces the others in a broker's own cache, and is read for a
// warm-up.
//
// The page cache stays as each broker left it. A broker that writes through it can serve such a
// consumer from memory, and evicting the files would hide that advantage. Under a memory limit, the
// kernel evicts them.
func (b *loadSuite) measureBehind(ctx context.Context, s *session, v values, l load, brokers []loadBroker, bytes int64) (err error) {
	records := bytes / recordBytes
	clusters := make([]*loadCluster, len(brokers))
	for i, broker := range brokers {
		if clusters[i], err = broker.open(); err != nil {
			return fmt.Errorf("%s: %w", broker.subject, err)
		}
		defer func() { err = errors.Join(err, clusters[i].close()) }()
	}

	topics := make([][]agedTopic, len(brokers))
	for range s.cfg.rounds + 1 {
		for i, c := range clusters {
			topic, err := c.newTopic(l.partitions)
			if err == nil {
				err = c.write(ctx, l, topic, records)
			}
			if err != nil {
				return fmt.Errorf("%s: fill a topic: %w", brokers[i].subject, err)
			}
			topics[i] = append(topics[i], agedTopic{topic, time.Now()})
		}
	}

	var contenders []contender
	for i, c := range clusters {
		for range warmUpReads {
			if _, err := c.catchUp(ctx, topics[i][s.cfg.rounds].topic, records); err != nil {
				return fmt.Errorf("%s: warm up: %w", brokers[i].subject, err)
			}
		}

		round := -1
		contenders = append(contenders, contender{brokers[i].subject, func() (sample, error) {
			// All subjects wait for the round's newest topic, so that their runs are close
			// together.
			round++
			if err := pause(ctx, b.age-time.Since(topics[len(topics)-1][round].written)); err != nil {
				return nil, err
			}
			return c.catchUp(ctx, topics[i][round].topic, records)
		}})
	}
	return s.alternate(ctx, v, contenders...)
}

// catchUp reads the first records of a topic as fast as possible.
func (c *loadCluster) catchUp(ctx context.Context, topic string, records int64) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()

	var read int64
	var elapsed time.Duration
	used, err := c.during(func() error {
		started := time.Now()
		return c.consume(ctx, topic, func(fetches kgo.Fetches) (bool, error) {
			read += int64(fetches.NumRecords())
			elapsed = time.Since(started)
			return read >= records, nil
		})
	})
	if err != nil {
		return nil, err
	}

	got := used.per(read)
	got[throughput] = mebibytes(read*recordBytes) / elapsed.Seconds()
	return got, nil
}

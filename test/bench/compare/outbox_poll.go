//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/test/internal/stats"
)

// poll compares the polls of an empty table with those of one whose rows have all been sent.
func (b *outboxBench) poll(ctx context.Context, v values) error {
	return b.withOutbox(ctx, func(empty *database) error {
		return b.withOutbox(ctx, func(full *database) error {
			if err := b.sendHistory(ctx, full); err != nil {
				return err
			}

			of := func(subject string, db *database) contender {
				return contender{subject, func() (sample, error) { return db.timePolls(ctx, b.cfg.duration/4) }}
			}
			if err := b.alternate(ctx, v, of(notVacuumed, full)); err != nil {
				return err
			}

			if _, err := full.Exec(ctx, "VACUUM ANALYZE oncemq_outbox"); err != nil {
				return err
			}
			return b.alternate(ctx, v, of(vacuumed, full), of(emptyTable, empty))
		})
	})
}

// sendHistory takes rows through the relay. Rows that were inserted as sent would leave nothing in
// the index of pending rows, which is what can make a poll slow.
func (b *outboxBench) sendHistory(ctx context.Context, db *database) error {
	if _, err := db.Exec(ctx, "ALTER TABLE oncemq_outbox SET (autovacuum_enabled = off)"); err != nil {
		return err
	}
	if _, err := db.drainWithoutBroker(ctx, b.large); err != nil {
		return err
	}
	if err := db.verifySent(ctx, b.large); err != nil {
		return err
	}

	_, err := db.Exec(ctx, "CHECKPOINT") // so that none runs during the polls
	return err
}

// timePolls polls for a duration without pauses, and returns the median time.
func (db *database) timePolls(ctx context.Context, duration time.Duration) (sample, error) {
	s, closeStore, err := db.openStore()
	if err != nil {
		return nil, err
	}
	defer closeStore()

	// The first poll connects.
	if err := pollOnce(ctx, s); err != nil {
		return nil, err
	}

	var times []time.Duration
	for end := time.Now().Add(duration); len(times) == 0 || time.Now().Before(end); {
		began := time.Now()
		if err := pollOnce(ctx, s); err != nil {
			return nil, err
		}
		times = append(times, time.Since(began))
	}
	return sample{pollTime: micros(stats.Percentile(times, 50))}, nil
}

// pollOnce runs the relay's two queries for pending rows, which must find none.
func pollOnce(ctx context.Context, s *store.Store) error {
	const limit = 1000

	topics, topicsErr := s.ActiveTopics(ctx, limit)
	rows, rowsErr := s.Read(ctx, store.Selection{Topic: topicName, RowsMax: limit, BytesMax: mib, RowBytesMax: mib})
	if len(topics) > 0 || len(rows) > 0 {
		return fmt.Errorf("a poll found %d topics and %d rows, want none", len(topics), len(rows))
	}
	return errors.Join(topicsErr, rowsErr)
}

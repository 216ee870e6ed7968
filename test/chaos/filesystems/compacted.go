//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	compactedTopic    = "compacted"
	compactedKeys     = 300
	compactedInterval = 10 * time.Millisecond
	// One batch in largeOdds is too large for the WAL, and so syncs its own segment.
	smallValueBytes, largeValueBytes, largeOdds = 200, 50 << 10, 20
	// tombstoneRetention is the topic's delete.retention.ms, within which a scan must end.
	tombstoneRetention = 5 * time.Second
)

// compacted is the workload of a compacted topic with one partition.
type compacted struct {
	cluster      *cluster
	topic        rawclient.Topic
	producer     batch.ProducerID
	model        keymodel.Model
	acknowledged atomic.Int64 // records
}

// newCompacted creates the topic.
func newCompacted(ctx context.Context, c *cluster) (_ *compacted, err error) {
	k := &compacted{cluster: c}
	k.topic, err = c.createTopic(ctx, compactedTopic, map[string]string{
		"cleanup.policy":        "compact",
		"max.compaction.lag.ms": "1000",
		"delete.retention.ms":   fmt.Sprint(tombstoneRetention.Milliseconds()),
	})
	if err != nil {
		return nil, err
	}
	return k, c.dial().With(ctx, func(conn *rawclient.Client) (err error) {
		k.producer, _, err = conn.InitProducerID()
		return err
	})
}

// run writes until loading ends, and then checks the topic.
func (k *compacted) run(ctx, loading context.Context) error {
	leader := leaderConn{cluster: k.cluster}
	defer leader.close()
	rng := k.cluster.Rand(1)
	for delay.Sleep(loading, compactedInterval) {
		valueBytes := smallValueBytes
		if rng.IntN(largeOdds) == 0 {
			valueBytes = largeValueBytes
		}
		if err := k.store(ctx, &leader, k.model.Next(rng, k.producer, compactedKeys, valueBytes, time.Now())); err != nil {
			return err
		}
	}

	removed, err := k.check(ctx)
	if err != nil {
		return err
	}
	k.cluster.logf("%s: %d records acknowledged, %d removed by compaction", compactedTopic, k.model.End(), removed)
	if removed == 0 {
		return errors.New("inconclusive: compaction has removed no record")
	}
	return nil
}

// store sends a batch until it is acknowledged.
func (k *compacted) store(ctx context.Context, leader *leaderConn, u keymodel.Update) error {
	base, err := leader.produce(ctx, k.topic, u.Bytes)
	if err != nil {
		return fmt.Errorf("write offset %d: %w", u.Base, err)
	}

	err = k.model.Acknowledge(u, base)
	k.acknowledged.Store(int64(k.model.End()))
	return err
}

// check reads the acknowledged records, and compares them with the model. It returns how many of
// them compaction has removed. The producer may be running.
func (k *compacted) check(ctx context.Context) (removed int, err error) {
	leader := leaderConn{cluster: k.cluster}
	defer leader.close()
	var scan keymodel.Scan
	end := k.model.End()

	err = leader.retry(ctx, func(conn *rawclient.Client) (code int16, err error) {
		scan = keymodel.Scan{}
		for began := time.Now(); scan.Next < end; {
			req := rawclient.FetchRequest(rawclient.FetchVersion, k.topic, 0, scan.Next, pollInterval)
			resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](conn, req)
			switch {
			case err != nil:
				return 0, err
			case resp.ErrorCode != 0:
				return resp.ErrorCode, nil
			case time.Since(began) >= tombstoneRetention:
				return 0, fmt.Errorf("reached only offset %d of %d before tombstones may have expired", scan.Next, end)
			}

			p := resp.Topics[0].Partitions[0]
			if p.ErrorCode != 0 {
				return p.ErrorCode, nil
			}
			if err := scan.Add(p.RecordBatches); err != nil {
				return 0, chaos.Final{Err: err}
			}
		}
		return 0, nil
	})
	if err == nil {
		_, err = k.model.Check(&scan)
	}
	if err != nil {
		return 0, fmt.Errorf("read topic %s: %w", compactedTopic, err)
	}
	return scan.Removed(), nil
}

// leaderConn finds a partition's leader by trying the nodes in turn.
type leaderConn struct {
	cluster *cluster
	node    int
	conn    *rawclient.Client // nil while there is none
}

// produce sends a batch to a topic's only partition until it is acknowledged, and returns its offset.
func (l *leaderConn) produce(ctx context.Context, topic rawclient.Topic, raw []byte) (batch.Offset, error) {
	var result rawclient.ProduceResult
	err := l.retry(ctx, func(conn *rawclient.Client) (code int16, err error) {
		result, err = conn.Produce(rawclient.ProduceVersion, topic, 0, raw)
		return result.Code, err
	})
	return result.Base, err
}

// retry repeats request until it succeeds, or returns a chaos.Final error or a fatal error code.
func (l *leaderConn) retry(ctx context.Context, request func(*rawclient.Client) (code int16, err error)) error {
	return l.cluster.Retry(ctx, "the leader", func(context.Context) error {
		err := l.attempt(request)
		if err != nil {
			l.close()
			l.node = (l.node + 1) % l.cluster.brokers.Nodes()
		}
		return err
	})
}

func (l *leaderConn) attempt(request func(*rawclient.Client) (code int16, err error)) (err error) {
	if l.conn == nil {
		if l.conn, err = rawclient.Dial(l.cluster.brokers.Addr(l.node), rawclient.Options{}); err != nil {
			return err
		}
	}

	code, err := request(l.conn)
	if err != nil || code == 0 {
		return err
	}
	if err = kerr.ErrorForCode(code); !kerr.IsRetriable(err) {
		return chaos.Final{Err: err}
	}
	return err
}

func (l *leaderConn) close() {
	if l.conn != nil {
		_ = l.conn.Close()
		l.conn = nil
	}
}

//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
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
func newCompacted(c *cluster) (*compacted, error) {
	conn, err := rawclient.Dial(c.brokers.Addr(0), rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	k := &compacted{cluster: c}
	k.topic, err = conn.CreateReplicatedTopic(compactedTopic, 1, int16(len(c.disks)), map[string]string{
		"cleanup.policy":        "compact",
		"max.compaction.lag.ms": "1000",
		"delete.retention.ms":   fmt.Sprint(tombstoneRetention.Milliseconds()),
	})
	if err != nil {
		return nil, err
	}
	k.producer, _, err = conn.InitProducerID()
	return k, err
}

// run writes until loading ends, and then checks the topic.
func (k *compacted) run(ctx, loading context.Context) error {
	leader := leaderConn{cluster: k.cluster}
	defer leader.close()
	rng := rand.New(rand.NewPCG(k.cluster.seed, 1))
	for sleep(loading, compactedInterval) {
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
	var result rawclient.ProduceResult
	err := leader.retry(ctx, func(conn *rawclient.Client) (code int16, err error) {
		result, err = conn.Produce(rawclient.ProduceVersion, k.topic, 0, u.Bytes)
		return result.Code, err
	})
	if err != nil {
		return fmt.Errorf("write offset %d: %w", u.Base, err)
	}

	err = k.model.Acknowledge(u, result.Base)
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
				return 0, finalError{err}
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

// finalError is an error that a retry must not hide.
type finalError struct{ error }

// leaderConn finds a partition's leader by trying the nodes in turn.
type leaderConn struct {
	cluster *cluster
	node    int
	conn    *rawclient.Client // nil while there is none
}

// retry repeats request until it succeeds, or returns a finalError or a fatal error code.
func (l *leaderConn) retry(ctx context.Context, request func(*rawclient.Client) (code int16, err error)) error {
	var final error
	err := await(ctx, "retry", func() error {
		err := l.attempt(request)
		if _, is := errors.AsType[finalError](err); is {
			final = err
			return nil
		}
		if err != nil {
			l.close()
			l.node = (l.node + 1) % l.cluster.brokers.Nodes()
		}
		return err
	})
	return errors.Join(err, final)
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
		return finalError{err}
	}
	return err
}

func (l *leaderConn) close() {
	if l.conn != nil {
		_ = l.conn.Close()
		l.conn = nil
	}
}

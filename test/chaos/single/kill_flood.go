package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// limitBackoff limits the wait before a retry when the broker is at its producer limit.
	limitBackoff = 5 * time.Millisecond
	// One batch in reuseOneIn comes from one of the last maxReusable producers.
	reuseOneIn, maxReusable = 4, 1000
)

// flood uses a new producer ID for almost every batch, on a partition of its own, so that many
// producers expire. Sometimes an earlier producer continues its sequence, whether or not it has
// expired.
type flood struct {
	k       *killFault
	p       *harness.Partition
	name    int32 // in the history
	rng     *rand.Rand
	number  int64
	earlier []oneShot // at most maxReusable
	unacked *oneShot  // sent, no response yet
}

// oneShot is a producer and its last batch.
type oneShot struct {
	id    batch.ProducerID
	next  batch.Sequence
	bytes []byte
	send  history.SendID
	first time.Time // just before the first attempt that may have been appended
}

func newFlood(k *killFault, name int32) *flood {
	return &flood{k: k, p: k.Partitions[len(k.Partitions)-1], name: name, rng: k.Rand(3)}
}

// connection sends one batch at a time until stop is closed and the last batch is acknowledged.
func (f *flood) connection(ctx context.Context, conn *rawclient.Client, stop <-chan struct{}) error {
	for {
		if f.unacked != nil {
			if stored, err := f.send(conn); err != nil {
				return err
			} else if !stored && !chaos.Rest(ctx, nil, chaos.UpTo(f.rng, limitBackoff)) {
				return ctx.Err()
			}
			continue
		}
		if chaos.Stopped(ctx, stop) || f.k.Err() != nil {
			return nil
		}
		if err := f.nextBatch(conn); err != nil {
			return err
		}
	}
}

// nextBatch picks a producer and creates its next batch.
func (f *flood) nextBatch(conn *rawclient.Client) error {
	var s oneShot
	if n := len(f.earlier); n > 0 && f.rng.IntN(reuseOneIn) == 0 {
		at := f.rng.IntN(n)
		s.id, s.next = f.earlier[at].id, f.earlier[at].next
		f.earlier[at] = f.earlier[n-1]
		f.earlier = f.earlier[:n-1]
	} else {
		id, epoch, err := conn.InitProducerID()
		if err != nil {
			return err
		}
		f.k.pool.CheckID(id, epoch)
		s.id = id
	}
	payload := history.AppendPayload(nil, history.Value{Producer: f.name, Number: f.number}, history.MinPayloadSize+f.rng.IntN(maxPayload))
	s.bytes = rawclient.Idempotent(s.id, 0, s.next, payload).Bytes()
	s.send = f.p.History.Invoke(f.name, f.number, 1)
	s.next++
	f.number++
	f.unacked = &s
	return nil
}

// send sends the unacknowledged batch. It returns false, nil if the broker is at its producer
// limit.
func (f *flood) send(conn *rawclient.Client) (stored bool, err error) {
	s := f.unacked
	retry := !s.first.IsZero()
	if !retry {
		s.first = time.Now()
	}
	a, err := conn.Produce(rawclient.ProduceVersion, f.p.Topic, f.p.Index, s.bytes)
	if retry && time.Since(s.first) >= producerExpiry {
		f.p.History.MayRepeat(s.send) // the producer may have expired
	}
	switch {
	case err != nil:
		return false, err
	case a.Code == 0:
		f.p.History.Stored(s.send, a.Base)
		f.k.stats.oneShots.Add(1)
		f.unacked = nil
		if f.earlier = append(f.earlier, *s); len(f.earlier) > maxReusable {
			f.earlier = f.earlier[1:]
		}
		return true, nil
	case a.Code == harness.CodeNotEnoughReplicas:
		s.first = time.Time{} // the batch was definitely not stored
		return false, nil
	case retriable(a.Code):
		return false, rawproducer.ErrRetry
	}
	f.k.Violate("flood (ID %d), %v: error code %d %s for a valid batch", s.id, f.p, a.Code, a.Text)
	return false, fmt.Errorf("error code %d", a.Code)
}

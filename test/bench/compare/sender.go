//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// sender sends batches of one record as raw requests. Unlike a real client, it sends the same
// requests however fast the broker is, and can stand for a million producers.
//
// Its producers have made-up IDs and take turns. Each keeps to one partition and one connection.
type sender struct {
	conns                 []*rawclient.Client
	topic                 rawclient.Topic
	partitions, producers int
	value                 []byte
	plain                 bool // send without producer IDs
	sent                  int
}

// connect opens n connections. The caller must call close, also after an error.
func (s *sender) connect(e endpoint, n int) error {
	for range n {
		c, err := e.dial()
		if err != nil {
			return err
		}
		s.conns = append(s.conns, c)
	}
	return nil
}

func (s *sender) close() {
	for _, c := range s.conns {
		_ = c.Close() // every response has been read, or has failed
	}
}

// send sends count batches in bursts, and waits after each burst until it is stored.
func (s *sender) send(ctx context.Context, count, burst int) error {
	for ; count > 0; count -= burst {
		requests := make(map[*rawclient.Client][]kmsg.Request)
		for range min(burst, count) {
			producer := s.sent % s.producers
			b := rawclient.Idempotent(batch.ProducerID(producer), 0, batch.Sequence(s.sent/s.producers), s.value)
			if s.plain {
				b = rawclient.Plain(s.value)
			}
			c := s.conns[producer%len(s.conns)]
			requests[c] = append(requests[c], rawclient.ProduceRequest(rawclient.ProduceVersion, s.topic, int32(producer%s.partitions), b.Bytes()))
			s.sent++
		}
		for c, reqs := range requests {
			if err := errors.Join(ctx.Err(), c.SendAll(reqs...)); err != nil {
				return err
			}
		}
		for c, reqs := range requests {
			for range reqs {
				if err := rawtest.ReceiveStored(c); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// open creates the sender's topic and opens one connection. The caller must call close.
func (s *sender) open(ctx context.Context, e endpoint, topic string) (err error) {
	if s.topic, err = e.createTopic(ctx, topic, s.partitions, nil); err != nil {
		return err
	}
	return s.connect(e, 1)
}

// checkStored fails unless the partitions have as many records as the sender has sent.
func (s *sender) checkStored(c *rawclient.Client) error {
	stored := 0
	for partition := range int32(s.partitions) {
		_, end, err := c.Offsets(s.topic, partition)
		if err != nil {
			return err
		}
		stored += int(end)
	}
	if stored != s.sent {
		return fmt.Errorf("after the restart: %d records, want %d", stored, s.sent)
	}
	return nil
}

package demo

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// send makes the named producer send one batch, and plays its attempts until one is acknowledged.
// A slow follower makes the first timeouts attempts time out.
func (s *scene) send(name string, m mode, batch []Payment, timeouts int) error {
	p, err := s.producer(name, m)
	if err != nil {
		return err
	}
	p.send(batch)
	for range timeouts {
		if err := s.timeOut(p); err != nil {
			return err
		}
	}
	return s.complete(p)
}

// sendAndTimeOut makes the named producer send one batch, and plays only the first attempt.
func (s *scene) sendAndTimeOut(name string, m mode, batch []Payment) (*producer, error) {
	p, err := s.producer(name, m)
	if err != nil {
		return nil, err
	}
	p.send(batch)
	return p, s.timeOut(p)
}

// producer returns the named producer, which it starts on first use.
func (s *scene) producer(name string, m mode) (*producer, error) {
	if p, ok := s.producers[name]; ok {
		return p, nil
	}
	p, err := newProducer(s.ctx, name, m, s.brokers.Addrs())
	if err == nil {
		s.producers[name] = p
	}
	return p, err
}

// timeOut plays p's attempts until the leader has accepted one and a slow follower has held up the
// response.
func (s *scene) timeOut(p *producer) error {
	for {
		if err := s.slowFollower(); err != nil {
			return err
		}
		x, err := s.forward(p, shortTimeout)
		if err != nil || x.action != ActionRejected {
			return err
		}
		// On a starved machine the timeout can precede the append, or an election can leave the slow
		// follower out of the ISR.
		if err := s.releaseFollower(); err != nil {
			return err
		}
	}
}

// complete plays p's attempts without a slow follower until its batch is acknowledged.
func (s *scene) complete(p *producer) error {
	if err := s.releaseFollower(); err != nil {
		return err
	}
	for {
		x, err := s.forward(p, longTimeout)
		if err != nil {
			return err
		}
		if x.response.Outcome == OutcomeAcknowledged || x.response.Error == kerr.InvalidRecord.Message {
			return p.awaitDelivery()
		}
	}
}

// forward plays p's next request to the leader and hands p the response. A request to any other
// node gets a closed connection, which makes the client look up the leader.
func (s *scene) forward(p *producer, timeout time.Duration) (exchange, error) {
	for {
		held, err := p.nextRequest()
		if err == nil {
			err = s.observe()
		}
		if err != nil {
			return exchange{}, err
		}
		if node := slices.Index(s.brokers.Addrs(), held.addr) + 1; node != s.seenOf(p.partition).leader {
			held.reply <- nil
			continue
		}
		x, err := s.attempt(p.name, held.request, timeout)
		held.reply <- x.raw
		return x, err
	}
}

// initProducerID obtains a producer ID for batches that a scene builds itself.
func (s *scene) initProducerID() (id batch.ProducerID, epoch batch.Epoch, err error) {
	err = s.await(func() error {
		return s.connect(s.seen.leader, func(c *rawclient.Client) (err error) {
			id, epoch, err = c.InitProducerID()
			return err
		})
	})
	return id, epoch, err
}

func (s *scene) produceRequest(b rawclient.Batch) *kmsg.ProduceRequest {
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, s.topic, 0, b.Bytes())
	req.TimeoutMillis = int32(longTimeout.Milliseconds())
	return req
}

// sendRaw plays one attempt with a batch that no client library would send.
func (s *scene) sendRaw(producer string, b rawclient.Batch) (Response, error) {
	x, err := s.attempt(producer, s.produceRequest(b), longTimeout)
	return x.response, err
}

// sendAndDisconnect sends the batches on one connection without waiting for responses, and closes
// it once the leader has appended them all. A follower must be slow.
func (s *scene) sendAndDisconnect(producer string, batches []rawclient.Batch) error {
	var inFlight []*Request
	err := s.connect(s.seen.leader, func(c *rawclient.Client) error {
		for _, b := range batches {
			before, req := s.seen, s.produceRequest(b)
			request, err := s.announce(producer, req)
			if err != nil {
				return err
			}
			if err := c.Send(req); err != nil {
				return err
			}
			err = s.await(func() error {
				if err := s.observe(); err != nil || s.seen.HighWatermark > before.HighWatermark {
					return err
				}
				return fmt.Errorf("the leader has not appended attempt %d", request.Number)
			})
			if err != nil {
				return err
			}
			s.emitAttempt(request, nil, before)
			inFlight = append(inFlight, request)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.note("The connection closes with %s in flight. The window holds %s.",
		humanize.Count(int64(len(inFlight)), "request"), describeWindow(s.seen.producers[batches[0].ProducerID]))
	for _, request := range inFlight {
		s.emitResponse(request, Response{Outcome: OutcomeDisconnected, Offset: -1})
	}
	return nil
}

package demo

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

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
		count(len(inFlight), "request"), describeWindow(s.seen.producers[batches[0].ProducerID]))
	for _, request := range inFlight {
		s.emitResponse(request, Response{Outcome: OutcomeDisconnected, Offset: -1})
	}
	return nil
}

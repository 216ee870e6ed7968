package demo

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A request that a fault is meant to hold up gets shortTimeout. All others get longTimeout, so that
// a busy machine adds no retry.
const (
	shortTimeout = 200 * time.Millisecond
	longTimeout  = sceneTimeout
)

// requestsMax limits the requests of a scene, in case the leader keeps rejecting a batch.
const requestsMax = 20

// exchange is a produce request and what came of it.
type exchange struct {
	response Response
	action   Action
	raw      *kmsg.ProduceResponse
}

// attempt sends a produce request to its partition's leader, waits for the response, and emits the
// events of the attempt.
func (s *scene) attempt(producer string, req *kmsg.ProduceRequest, timeout time.Duration) (x exchange, err error) {
	request, err := s.announce(producer, req)
	if err != nil {
		return x, err
	}
	before := s.seenOf(request.Partition)
	req.TimeoutMillis = int32(timeout.Milliseconds())
	err = s.connect(request.Node, func(c *rawclient.Client) (err error) {
		x.raw, err = rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
		return err
	})
	if err != nil {
		return x, err
	}
	if x.response, err = responseOf(x.raw); err != nil {
		return x, err
	}
	if err := s.observe(); err != nil {
		return x, err
	}
	s.emitResponse(request, x.response)
	x.action = s.emitAttempt(request, &x.response, before)
	return x, nil
}

// announce emits the request event for req.
func (s *scene) announce(producer string, req *kmsg.ProduceRequest) (*Request, error) {
	if len(s.requests) == requestsMax {
		return nil, fmt.Errorf("no acknowledgment after %d requests", requestsMax)
	}
	batches, err := rawclient.ReadBatches(req.Topics[0].Partitions[0].Records)
	if err != nil {
		return nil, err
	}
	if len(batches) != 1 {
		return nil, errors.New("produce request does not have exactly one batch")
	}
	b, partition := batches[0], req.Topics[0].Partitions[0].Partition
	r := &Request{
		Number: len(s.requests) + 1, Producer: producer, Partition: partition, Node: s.seenOf(partition).leader,
		ProducerID: -1, Epoch: -1, Sequence: -1,
	}
	if b.ProducerID >= 0 {
		r.ProducerID, r.Epoch, r.Sequence = b.ProducerID, b.Epoch, b.Sequence
	}
	for _, value := range b.Records {
		r.Payments = append(r.Payments, paymentOf(value))
	}
	var first kmsg.Record
	if err := first.ReadFrom(b.Raw[rawclient.BatchHeaderSize:]); err != nil {
		return nil, err
	}
	for _, h := range first.Headers {
		if h.Key == keyHeader {
			r.IdempotencyKey = string(h.Value)
		}
	}
	r.Retry = slices.ContainsFunc(s.requests, func(earlier *Request) bool {
		return earlier.Producer == r.Producer && earlier.Epoch == r.Epoch &&
			earlier.Sequence == r.Sequence && slices.Equal(earlier.Payments, r.Payments)
	})
	s.requests = append(s.requests, r)
	s.emit(Event{Type: TypeRequest, Text: describeRequest(r), Request: r})
	return r, nil
}

func responseOf(resp *kmsg.ProduceResponse) (Response, error) {
	result, err := rawclient.ProduceResultOf(resp)
	switch code := kerr.TypedErrorForCode(result.Code); {
	case err != nil:
		return Response{}, err
	case code == nil:
		return Response{Outcome: OutcomeAcknowledged, Offset: result.Base}, nil
	case code == kerr.RequestTimedOut:
		return Response{Outcome: OutcomeTimedOut, Offset: -1, Error: code.Message}, nil
	default:
		return Response{Outcome: OutcomeRejected, Offset: -1, Error: code.Message}, nil
	}
}

// emitResponse emits a response, and records a violation if the log contradicts it.
func (s *scene) emitResponse(request *Request, r Response) {
	if r.Outcome == OutcomeAcknowledged && !s.isStored(request, r.Offset) {
		s.violations = append(s.violations, fmt.Sprintf(
			"Attempt %d was acknowledged with offset %d, but is not stored there.", request.Number, r.Offset))
	}
	s.emit(Event{Type: TypeResponse, Text: describeResponse(request, r), Request: request, Response: &r})
}

// isStored reports whether the logs agree with the offset that a request was acknowledged with. A
// known key gets its original's offset, or a negative one if the original is in another partition.
func (s *scene) isStored(request *Request, offset batch.Offset) bool {
	if offset < 0 {
		return request.Partition != 0 && s.seen.offsetOfKey(request.IdempotencyKey) >= 0
	}
	o := s.seenOf(request.Partition)
	return o.holds(offset, request.Payments) || o.offsetOfKey(request.IdempotencyKey) == offset
}

// emitAttempt emits the row of a request. response is nil while the request is in flight.
func (s *scene) emitAttempt(request *Request, response *Response, before observation) Action {
	after := s.seenOf(request.Partition)
	a := compare(request, response, before, after)
	a.Row = rowOf(request, response, a, before, after)
	text := fmt.Sprintf("Node %d %s.", request.Node, a.Row.LeaderDoes)
	s.emit(Event{Type: TypeAttempt, Text: text, Request: request, Attempt: &a})
	return a.Action
}

// compare derives what the leader did with a request from the observations around it.
func compare(r *Request, response *Response, before, after observation) Attempt {
	a := Attempt{
		ExpectedSequence: -1, Action: ActionRejected, Offset: -1,
		LogEnd: after.HighWatermark, Window: []batch.Sequence{},
	}
	state := before.producers[r.ProducerID]
	if r.ProducerID >= 0 {
		a.ExpectedSequence = state.next
	}
	for _, b := range after.producers[r.ProducerID].window {
		a.Window = append(a.Window, b.First)
	}
	original := slices.IndexFunc(state.window, func(b wire.WindowBatch) bool {
		return state.epoch == r.Epoch && b.First == r.Sequence && int(b.Last-b.First)+1 == len(r.Payments)
	})
	switch {
	case after.holds(before.HighWatermark, r.Payments):
		a.Action, a.Offset = ActionAppended, before.HighWatermark
	case original >= 0 && response != nil && response.Outcome != OutcomeRejected:
		a.Action, a.Offset = ActionDeduplicated, state.window[original].Base
	case r.IdempotencyKey != "" && after.producers[r.ProducerID].next > state.next:
		// The leader has taken the batch's sequences, but no record.
		a.Action, a.Offset = ActionDropped, after.offsetOfKey(r.IdempotencyKey)
	}
	return a
}

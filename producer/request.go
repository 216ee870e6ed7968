package producer

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// node is what the sender has for one broker. The producer's mutex guards it.
type node struct {
	id       int32
	requests []*request // in flight, oldest first

	// The backoffs of its partitions would each cause a connection attempt, so a node has its own.
	failures int // requests in a row without a response
	retryAt  time.Time

	// offered has the batches that the current dispatch could send, and isDue means that one of them
	// should not wait.
	offered []*recordBatch
	isDue   bool
}

// request is a Produce request in flight. The producer's mutex guards it.
type request struct {
	node    *node
	batches []*recordBatch // sorted by topic
	// encoded means that the connection has taken the request, so no later one can overtake it.
	encoded  bool
	previous <-chan struct{} // closed when the node's previous request has ended; nil if there is none
	ended    chan struct{}
}

func (n *node) offer(b *recordBatch, isDue bool) {
	n.offered = append(n.offered, b)
	n.isDue = n.isDue || isDue
}

// nextRequest returns a request with the oldest offered batches, or nil if none is due. It forgets
// the offers.
func (n *node) nextRequest(config *producerconfig.Config) *request {
	offered, isDue := n.offered, n.isDue
	n.offered = n.offered[:0]
	n.isDue = false
	defer clear(offered)

	if !isDue {
		return nil
	}

	r := &request{node: n, ended: make(chan struct{})}
	if len(n.requests) > 0 {
		r.previous = n.requests[len(n.requests)-1].ended
	}
	n.requests = append(n.requests, r)

	slices.SortFunc(offered, func(a, b *recordBatch) int { return cmp.Compare(a.number, b.number) })
	room := min(config.RequestBytes, producerconfig.RequestBytesMax)
	for _, b := range offered {
		room -= config.RequestOverhead(b.partition.topic.name) + producerconfig.LengthPrefixBytes + len(b.data)
		if room < 0 && len(r.batches) > 0 {
			break
		}
		r.batches = append(r.batches, b)
	}

	slices.SortStableFunc(r.batches, func(a, b *recordBatch) int { return cmp.Compare(a.partition.topic.name, b.partition.topic.name) })
	return r
}

// hasRoom reports whether another request may start. Each has a goroutine of its own, so their order is
// certain only if the previous one has reached the connection. With acks=0, that ends a request.
func (n *node) hasRoom(config *producerconfig.Config) bool {
	count := len(n.requests)
	return count == 0 || count < config.InFlight && n.requests[count-1].encoded && config.Acks != producerconfig.AcksNone
}

// awaitsResponse reports whether a Produce request has reached a connection and has not ended.
func (s *sender) awaitsResponse() bool {
	if s.config.Acks == producerconfig.AcksNone {
		return false
	}

	for _, n := range s.nodes {
		if len(n.requests) > 0 && n.requests[0].encoded {
			return true
		}
	}
	return false
}

// start sends a request in the background.
func (s *sender) start(r *request) {
	batches := slices.Clone(r.batches)
	for _, b := range batches {
		b.partition.take(b, s.id)
	}

	s.background.Go(func() {
		defer close(r.ended)

		for _, b := range batches {
			b.encode(s.compressor)
		}
		result, err := s.exchange(r, batches)

		// A partition can judge an error only if it knows what became of the earlier batches.
		if r.previous != nil {
			<-r.previous
		}
		s.end(r, result, err)
	})
}

// exchange sends a request and waits for its response. The caller must not hold s.mu.
func (s *sender) exchange(r *request, batches []*recordBatch) (kmsg.Response, error) {
	message := kmsg.NewPtrProduceRequest()
	message.Acks = int16(s.config.Acks)
	message.TimeoutMillis = int32(s.config.RequestTimeout.Milliseconds())
	leader := s.kafka.Broker(int(r.node.id))

	// franz-go knows that no response will come only if it gets a plain kmsg.ProduceRequest.
	if s.config.Acks == producerconfig.AcksNone {
		s.fill(r, message)
		return leader.Request(s.kafka.Context(), message)
	}

	late := lateProduce{ProduceRequest: message, fill: func() { s.fill(r, message) }}
	for _, b := range batches {
		late.bytes += len(b.encoded)
		late.byName = late.byName || b.partition.topic.id == [16]byte{}
	}
	return leader.Request(s.kafka.Context(), late)
}

// lateProduce is a request that gets its batches only when franz-go encodes it, which it does right
// before the write to an open connection. A batch that fails until then is never written.
type lateProduce struct {
	*kmsg.ProduceRequest
	fill   func()
	bytes  int  // of the batches
	byName bool // some topic has no ID
}

// MaxVersion implements kmsg.Request.
func (r lateProduce) MaxVersion() int16 {
	const lastWithNames = 12
	if r.byName {
		return lastWithNames
	}
	return r.ProduceRequest.MaxVersion()
}

// AppendTo implements kmsg.Request. franz-go calls it again if a closed connection has taken no bytes.
func (r lateProduce) AppendTo(dst []byte) []byte {
	r.fill()

	// franz-go reuses its buffers, but would grow one again for each batch and each larger request.
	if r.bytes > cap(dst)-len(dst) {
		dst = slices.Grow(dst, 2*r.bytes)
	}
	return r.ProduceRequest.AppendTo(dst)
}

// fill puts the batches that have not failed into message. The caller must not hold s.mu.
func (s *sender) fill(r *request, message *kmsg.ProduceRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := checkPin(s.options.Pin, r.batches); err != nil {
		s.abort(err)
	}

	// A batch can be in the state batchWritten here only if an earlier write has sent no bytes.
	r.batches = slices.DeleteFunc(r.batches, func(b *recordBatch) bool {
		if b.failure != nil {
			b.state = batchAbandoned
		}
		return b.failure != nil
	})

	var known wire.KnownConflicts
	message.Topics = nil
	for i, b := range r.batches {
		b.state = batchWritten
		if b.conflicts != nil {
			known = known.Append(i, b.conflicts)
		}

		if t := b.partition.topic; i == 0 || t != r.batches[i-1].partition.topic {
			message.Topics = append(message.Topics, kmsg.ProduceRequestTopic{Topic: t.name, TopicID: t.id})
		}
		last := &message.Topics[len(message.Topics)-1]
		last.Partitions = append(last.Partitions, kmsg.ProduceRequestTopicPartition{Partition: b.partition.index, Records: b.encoded})
	}
	wire.RequestIsolation(message, known)

	r.encoded = true
	s.dispatch()
}

// partitionID names a partition as a response does: by the topic's name, or else by its ID.
type partitionID struct {
	topic   string
	topicID [16]byte
	index   int32
}

var errOmitted = errors.New("its response omits the partition")

// end takes the response to a request, or its error. The caller must not hold s.mu.
func (s *sender) end(r *request, result kmsg.Response, err error) {
	responses := s.parse(result, err)

	s.mu.Lock()
	defer s.mu.Unlock()

	// The requests in flight fail together with their connection, which counts as one failure.
	n := r.node
	n.requests = slices.Delete(n.requests, 0, 1)
	if now := time.Now(); err == nil {
		n.failures = 0
	} else if !now.Before(n.retryAt) {
		n.failures++
		n.retryAt = now.Add(s.backoff(n.failures))
	}

	for _, b := range r.batches {
		if b.state == batchAbandoned {
			continue
		}

		p := b.partition
		answer, found := responses[partitionID{topic: p.topic.name, index: p.index}]
		if !found {
			answer, found = responses[partitionID{topicID: p.topic.id, index: p.index}]
		}

		switch {
		case found:
		case err == nil && s.config.Acks == producerconfig.AcksNone:
			answer = response{base: unknown}
		default:
			// With acks=0, a request is encoded before it has a connection.
			cause := explainSecurity(s.config.Security, p.topic.name, cmp.Or(err, errOmitted))
			refused := s.config.Acks == producerconfig.AcksNone && isRefusal(cause)
			answer = noResponse(n.id, cause, r.encoded && !refused)
		}
		s.endAttempt(b, n.id, answer)
	}
	s.dispatch()
}

// parse returns the responses for all batches, and shows them to Options.OnResponse. The caller must not
// hold s.mu.
func (s *sender) parse(result kmsg.Response, err error) map[partitionID]response {
	if err != nil {
		return nil
	}

	responses := make(map[partitionID]response)
	for _, t := range result.(*kmsg.ProduceResponse).Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			responses[partitionID{topic: t.Topic, topicID: t.TopicID, index: p.Partition}] = newResponse(p)
			if s.options.OnResponse != nil {
				s.options.OnResponse(errorOf(p), reasonOf(p.ErrorMessage))
			}
		}
	}
	return responses
}

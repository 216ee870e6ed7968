package producer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has the two requests that the sender needs besides Produce: for the leaders of its topics,
// and for a producer ID.

const (
	// metadataMinAge is the minimum time between metadata refreshes. It limits how long the producer
	// stalls after a failover.
	metadataMinAge = 100 * time.Millisecond
	// metadataRetryAge is the time between refreshes for which no record waits, while they fail or some
	// partition has no leader. Such a partition gets no records without a key.
	metadataRetryAge = time.Second
)

// job is a request that runs in the background, one run at a time.
type job struct {
	running  bool
	began    time.Time // of the latest run
	due      time.Time // of the next run
	failures int       // in a row
}

// begin reports whether a job should run now, and then counts it as running.
func (s *sender) begin(j *job, now time.Time) bool {
	switch {
	case j.running:
		return false
	case now.Before(j.due):
		s.wake(j.due)
		return false
	}

	j.running = true
	j.began = now
	return true
}

// refreshSoon asks for new metadata. The caller must then call dispatch.
func (s *sender) refreshSoon() { s.refreshAtAge(metadataMinAge) }

// refreshAtAge is refreshSoon for the time at which the latest refresh has that age.
func (s *sender) refreshAtAge(age time.Duration) {
	if at := s.refresh.began.Add(age); at.Before(s.refresh.due) {
		s.refresh.due = at
	}
}

// addTopic starts to use a topic whose metadata is new.
func (s *sender) addTopic(t *topic) {
	if len(s.topics) == 0 {
		s.refresh.due = time.Now().Add(s.config.MetadataAge)
	}
	if t.lacksLeader() {
		s.refreshSoon()
	}

	s.topics[t.name] = t
	s.dispatch()
}

// startRefresh asks for the metadata of all topics. It creates none, because that would undo a deletion.
func (s *sender) startRefresh(now time.Time) {
	s.refresh.due = now.Add(s.config.MetadataAge)
	ctx, topics := s.calls, maps.Clone(s.topics)

	s.background.Go(func() {
		request := kmsg.NewPtrMetadataRequest()
		for name := range topics {
			request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
		response, err := request.RequestWith(ctx, s.kafka)

		s.mu.Lock()
		defer s.mu.Unlock()
		defer s.dispatch()
		s.refresh.running = false

		if err != nil {
			s.noteFailedCall(ctx, "ask for metadata", err)
			if ctx.Err() == nil { // or else the brokers have refused the producer
				s.refreshAtAge(metadataRetryAge)
			}
			return
		}
		for i, t := range response.Topics {
			if t.Topic != nil {
				s.updateTopic(topics[*t.Topic], &response.Topics[i])
			}
		}
	})
}

// noteFailedCall keeps the error of a request as the last problem, unless a better one is known.
func (s *sender) noteFailedCall(ctx context.Context, what string, err error) {
	if _, isKafka := errors.AsType[*kerr.Error](err); ctx.Err() == nil && (s.problem == nil || isKafka && !isRefusal(s.problem)) {
		s.problem = fmt.Errorf("%s: %w", what, err)
	}
}

// updateTopic applies metadata to a topic, which may be nil or no longer in use. The caller must then
// call dispatch.
func (s *sender) updateTopic(t *topic, metadata *kmsg.MetadataResponseTopic) {
	if t == nil || s.topics[t.name] != t || t.isDeleted {
		return
	}

	hasBatches := slices.ContainsFunc(t.partitions, func(p *partition) bool { return len(p.batches) > 0 })
	err := t.update(metadata)
	if err != nil {
		for _, p := range t.partitions {
			s.fail(p, explainSecurity(s.config.Security, t.name, err))
		}
	}

	// The next topic of this name starts its sequences at 0. It needs another epoch, because it is the
	// same topic after all if this metadata was outdated.
	switch {
	case errors.Is(err, kerr.UnknownTopicID):
		s.id = s.id.next()
		t.isDeleted = true
		if hasBatches {
			delete(s.topics, t.name)
		}
	case t.absences > 0:
		s.refreshSoon()
	case err == nil && t.lacksLeader():
		s.refreshAtAge(metadataRetryAge)
	}
}

// startInitProducerID asks for a producer ID. A fatal error fails the partitions that need it.
func (s *sender) startInitProducerID() {
	ctx := s.calls

	s.background.Go(func() {
		response, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, s.kafka)
		var code *kerr.Error
		if err == nil {
			code = kerr.TypedErrorForCode(response.ErrorCode)
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		defer s.dispatch()

		switch {
		case err == nil && code == nil:
			s.id = producerID{id: response.ProducerID, epoch: response.ProducerEpoch}
			s.idJob = job{due: s.idJob.began.Add(lookupPauseMin)}
			return
		case err != nil:
			s.noteFailedCall(ctx, "ask for a producer ID", err)
		case code.Retriable:
			s.noteFailedCall(ctx, "ask for a producer ID", code)
		default:
			for _, p := range s.active {
				if p.id == noProducerID {
					s.fail(p, explainSecurity(s.config.Security, p.topic.name, code))
				}
			}
		}

		failures := s.idJob.failures + 1
		s.idJob = job{failures: failures, due: time.Now().Add(max(s.backoff(failures), lookupPauseMin))}
	})
}

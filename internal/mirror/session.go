package mirror

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// session reads a fixed list of streams from one broker. It belongs to a fetcher's goroutine.
//
// While the broker keeps a fetch session for them, an idle stream costs nothing. Anything unusual
// leads to a full fetch, which has the offsets of all converters and so depends on no earlier
// state.
type session struct {
	source *cluster
	node   *kgo.Broker
	pace   pace
	// state is nil for a slow fetcher, which reads another stream each time.
	state *recordclient.Session

	streams []*stream // in the order of a full fetch
	moved   []*stream // those whose offsets the broker has yet to learn

	// These find the streams of an incremental response. They are nil until the first one.
	byPartition map[topicPartition]*stream
	topicNames  map[[16]byte]string
}

// fetched is the outcome of a fetch. It leaves out the idle streams of an incremental one.
type fetched struct {
	streams []*stream
	reads   []read // one for each stream
	size    int    // of the batches
	// crowded means that the response's limit may have cut a stream short.
	crowded bool
}

// restart replaces the streams, or their order.
func (s *session) restart(streams []*stream) {
	s.streams = streams
	s.moved = nil
	s.byPartition = nil
	s.topicNames = nil
	if s.state != nil {
		s.state.Restart()
	}
}

// fetch reads the streams. The caller must add to moved those whose converters advance.
func (s *session) fetch(ctx context.Context, wait time.Duration) fetched {
	moved := s.moved
	s.moved = nil

	if s.state != nil && s.state.Open() {
		f := s.request(moved, wait)
		resp, err := s.source.fetchOnce(ctx, s.node, &s.pace, f)
		switch {
		case err != nil: // it concerns the idle streams too
			return s.complete(s.streams, s.request(s.streams, wait), nil, err)
		case s.state.Open():
			return s.completeIncremental(moved, f, resp)
		}
		// The broker has evicted or lost the session, or has throttled it. Neither is a fault.
	}

	f := s.request(s.streams, wait)
	resp, err := s.source.fetchWithinQuota(ctx, s.node, &s.pace, f)
	return s.complete(s.streams, f, resp, err)
}

func (s *session) request(streams []*stream, wait time.Duration) *recordclient.Fetch {
	reads := make([]read, len(streams))
	for i, named := range streams {
		reads[i] = s.readOf(named)
	}

	f := newFetch(reads, &s.pace, wait)
	f.Session = s.state
	return f
}

func (s *session) readOf(of *stream) read {
	bytesMax := max(fetchBytesMax/len(s.streams), partitionBytesMin)
	return read{At: of.at, TopicID: of.sourceID, Epoch: of.sourceEpoch, Offset: of.converter.Next(), BytesMax: bytesMax}
}

func (s *session) complete(streams []*stream, f *recordclient.Fetch, resp *kmsg.FetchResponse, err error) fetched {
	size := s.source.completeFetch(f, resp, err)
	for i := range f.Reads {
		if r := &f.Reads[i]; r.Err == nil {
			row := r.Response
			streams[i].reported = reportedOffsets{logStart: row.LogStartOffset, lastStable: row.LastStableOffset, highWatermark: row.HighWatermark}
		}
	}
	return fetched{streams: streams, reads: f.Reads, size: size, crowded: size >= f.BytesMax/2}
}

// completeIncremental returns the outcome for the streams that the response or the request names.
func (s *session) completeIncremental(requested []*stream, f *recordclient.Fetch, resp *kmsg.FetchResponse) fetched {
	streams := s.streamsOf(resp, requested)
	f.Reads = s.request(streams, f.Wait).Reads
	got := s.complete(streams, f, resp, nil)

	// A partition that the response leaves out has no records, and the same offsets as before. Its
	// place in the broker's order is unknown, so only an empty response proves that there was room for
	// its records.
	for i, omitted := range streams {
		if r := &got.reads[i]; errors.Is(r.Err, adminclient.ErrMissingResult) {
			r.Err = nil
			r.Response = recordclient.Response{FetchResponseTopicPartition: omitted.reported.row(), First: got.size == 0}
		}
	}
	return got
}

// streamsOf returns the streams that a response names, in its order, and then the other requested
// ones.
func (s *session) streamsOf(resp *kmsg.FetchResponse, requested []*stream) (streams []*stream) {
	if s.byPartition == nil {
		s.index()
	}

	seen := make(map[*stream]bool)
	add := func(found *stream) {
		if found != nil && !seen[found] {
			seen[found] = true
			streams = append(streams, found)
		}
	}

	for _, t := range resp.Topics {
		name := cmp.Or(t.Topic, s.topicNames[t.TopicID])
		for i := range t.Partitions {
			add(s.byPartition[topicPartition{Topic: name, Partition: t.Partitions[i].Partition}])
		}
	}
	for _, other := range requested {
		add(other)
	}
	return streams
}

func (s *session) index() {
	s.byPartition = make(map[topicPartition]*stream, len(s.streams))
	s.topicNames = make(map[[16]byte]string)
	for _, member := range s.streams {
		s.byPartition[member.at] = member
		s.topicNames[member.sourceID] = member.at.Topic
	}
}

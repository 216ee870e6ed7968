package mirror_test

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kafkaSessions are the fetch sessions of a scripted Kafka. Its mutex guards them.
type kafkaSessions struct {
	byID    map[int32]*kafkaSession
	lastID  int32
	refuses bool // it opens no session
	// incrementals counts the requests that have continued a session.
	incrementals int
}

type kafkaSession struct {
	epoch  int32                    // of the next request
	topics []kmsg.FetchRequestTopic // in the order in which they fill a response
	sent   map[string][2]int64      // by topic: the log start offset and the high watermark
}

// inSession passes respond a fetch with all partitions of its session, and leaves out of the
// response what Kafka does. It passes other requests unchanged.
func (k *kafka) inSession(request kmsg.Request, respond func(kmsg.Request) kmsg.Response) kmsg.Response {
	req, ok := request.(*kmsg.FetchRequest)
	if !ok {
		return respond(request)
	}

	var full *kmsg.FetchRequest
	var code *kerr.Error
	k.change(func() { full, code = k.sessions.expand(req) })
	if code != nil {
		return &kmsg.FetchResponse{Version: req.Version, ErrorCode: code.Code}
	}

	resp := respond(full).(*kmsg.FetchResponse)
	k.change(func() { k.sessions.finish(req, resp) })
	return resp
}

func (c *kafkaSessions) expand(req *kmsg.FetchRequest) (*kmsg.FetchRequest, *kerr.Error) {
	if req.SessionEpoch <= 0 {
		delete(c.byID, req.SessionID)
		return req, nil
	}

	s := c.byID[req.SessionID]
	switch {
	case s == nil:
		return nil, kerr.FetchSessionIDNotFound
	case s.epoch != req.SessionEpoch:
		return nil, kerr.InvalidFetchSessionEpoch
	}
	s.epoch++
	c.incrementals++

	for _, changed := range req.Topics {
		s.topics[s.indexOf(changed.Topic)] = changed
	}
	full := *req
	full.Topics = slices.Clone(s.topics)
	for i := range full.Topics {
		full.Topics[i].Partitions = slices.Clone(full.Topics[i].Partitions)
	}
	return &full, nil
}

func (c *kafkaSessions) finish(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	if req.SessionEpoch == 0 && !c.refuses && resp.ThrottleMillis == 0 {
		c.lastID++
		resp.SessionID = c.lastID
		c.byID[c.lastID] = &kafkaSession{epoch: 1, topics: req.Topics, sent: map[string][2]int64{}}
	} else if req.SessionEpoch > 0 {
		resp.SessionID = req.SessionID
	}

	s := c.byID[resp.SessionID]
	if s == nil {
		return
	}
	resp.Topics = slices.DeleteFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		p := t.Partitions[0]
		offsets := [2]int64{p.LogStartOffset, p.HighWatermark}
		sent, known := s.sent[t.Topic]
		s.sent[t.Topic] = offsets

		if len(p.RecordBatches) > 0 {
			at := s.indexOf(t.Topic)
			s.topics = slices.Concat(s.topics[:at], s.topics[at+1:], s.topics[at:at+1])
		}
		return known && sent == offsets && len(p.RecordBatches) == 0 && p.ErrorCode == 0
	})
}

func (s *kafkaSession) indexOf(topic string) int {
	return slices.IndexFunc(s.topics, func(t kmsg.FetchRequestTopic) bool { return t.Topic == topic })
}

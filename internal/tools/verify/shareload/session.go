package shareload

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	fetchWait = 50 * time.Millisecond
	// A fetch asks for 1 to maxFetchRecords records, or for backlogRecords after a full response.
	maxFetchRecords, backlogRecords = 20, 500
	// The members stop after deliveryFactor times the records sent, plus deliverySlack, so that a
	// broker that delivers without end cannot use up the memory.
	deliveryFactor, deliverySlack = 2 * int64(deliveryLimit), 1000
)

// acquired is a record whose lock a member has got.
type acquired struct {
	sharehistory.Place
	value sharehistory.Value
	count share.DeliveryCount
}

// ack acknowledges one record. The acks of a request ascend within each partition.
type ack struct {
	sharehistory.Place
	kind  share.AckType
	count share.DeliveryCount // of the record's delivery
}

// session is a member's share session at one node. It enters each request in the history.
type session struct {
	member *member
	node   int32

	epoch      int32 // of the next request; 0 opens a session
	partitions []int32
	backlog    bool // the last fetch got all the records that it asked for
	// unconfirmed has the acknowledgments of the last request with an unknown outcome.
	unconfirmed []ack
}

func (s *session) isOpen() bool { return s.epoch > 0 }

// reset makes the next fetch open a new session.
func (s *session) reset() {
	s.epoch = 0
	s.partitions = nil
}

// call sends a request once, and advances or resets the session.
func (s *session) call(ctx context.Context, req kmsg.Request) (sharehistory.Call, kmsg.Response, error) {
	m := s.member
	call := sharehistory.Call{Member: m.number, Began: m.history.Now()}
	resp, err := workload.Send[kmsg.Response](ctx, m.conns, workload.Node(s.node), req)
	call.Ended = m.history.Now()

	s.epoch = s.epoch%math.MaxInt32 + 1
	if err != nil {
		m.warn(kmsg.NameForKey(req.Key()), err)
		s.reset()
	}
	return call, resp, err
}

// fetch sends acknowledgments, if there are any, and returns the records that it has acquired.
func (s *session) fetch(ctx context.Context, partitions []int32, acks []ack) (records []acquired) {
	req := s.fetchRequest(partitions, acks)
	s.partitions = partitions
	call, untyped, err := s.call(ctx, req)
	if err != nil {
		s.settle(call, acks, nil)
		return nil
	}

	resp := untyped.(*kmsg.ShareFetchResponse)
	codes := make(map[int32]int16)
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			codes[p.Partition] = p.AcknowledgeErrorCode
			s.member.warn(kmsg.ShareFetch.Name(), kerr.ErrorForCode(p.ErrorCode))
			records = append(records, s.receive(call, &p)...)
		}
	}
	s.settle(call, acks, codes)

	if len(records) > 0 {
		s.member.lockDuration.Store(int64(time.Duration(resp.AcquisitionLockTimeoutMillis) * time.Millisecond))
	}
	s.backlog = len(records) >= int(req.MaxRecords)
	return records
}

func (s *session) fetchRequest(partitions []int32, acks []ack) *kmsg.ShareFetchRequest {
	m := s.member
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID = &m.Topic.Name
	req.MemberID = &m.id
	req.ShareSessionEpoch = s.epoch
	req.MaxWaitMillis = int32(fetchWait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = workload.FetchBytes
	req.MaxRecords = 1 + m.rng.Int32N(maxFetchRecords)
	if s.backlog {
		req.MaxRecords = backlogRecords
	}
	req.BatchSize = req.MaxRecords
	req.ShareAcquireMode = int8(m.number % 2) // batch_optimized or record_limit

	// A request names the partitions that it adds or acknowledges.
	topic := kmsg.ShareFetchRequestTopic{TopicID: m.topic.ID}
	for _, partition := range partitions {
		p := kmsg.ShareFetchRequestTopicPartition{Partition: partition}
		for _, b := range ackBatches(acks, partition) {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(b))
		}
		if p.AcknowledgementBatches != nil || !slices.Contains(s.partitions, partition) {
			topic.Partitions = append(topic.Partitions, p)
		}
	}
	if topic.Partitions != nil {
		req.Topics = append(req.Topics, topic)
	}

	dropped := slices.DeleteFunc(slices.Clone(s.partitions), func(p int32) bool { return slices.Contains(partitions, p) })
	if len(dropped) > 0 {
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: m.topic.ID, Partitions: dropped}}
	}
	return req
}

// receive enters the deliveries of one partition, and returns them in ascending order. The topic
// has no gaps, so every acquired offset must have a record.
func (s *session) receive(call sharehistory.Call, p *kmsg.ShareFetchResponseTopicPartition) (records []acquired) {
	m := s.member
	values := make(map[int64]sharehistory.Value)
	decoded, _ := m.conns.Decode(&kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, 0)
	for _, r := range decoded.Records {
		values[r.Offset] = valueOf(r.Value)
	}

	for _, r := range p.AcquiredRecords {
		for offset := r.FirstOffset; offset <= r.LastOffset && m.countDelivery(); offset++ {
			place := sharehistory.Place{Partition: p.Partition, Offset: batch.Offset(offset)}
			value := cmp.Or(values[offset], sharehistory.Unreadable)
			count := share.DeliveryCount(r.DeliveryCount)
			if m.history.Delivered(call, place, value, count) {
				m.Read.Add(1)
			}
			records = append(records, acquired{Place: place, value: value, count: count})
		}
	}
	slices.SortFunc(records, func(a, b acquired) int { return cmp.Compare(a.Offset, b.Offset) })
	return records
}

// countDelivery counts a delivery, or ends the members and reports false if there are too many.
func (l *load) countDelivery() (ok bool) {
	l.count(func(c *Counts) {
		if ok = int64(c.Deliveries) < deliveryFactor*l.Sent.Load()+deliverySlack; ok {
			c.Deliveries++
		}
	})
	if !ok {
		l.Doubt("the members got far more records than were sent")
		l.ending.Store(true)
	}
	return ok
}

// acknowledge sends acknowledgments without fetching. The session must be open.
func (s *session) acknowledge(ctx context.Context, acks []ack) {
	m := s.member
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: m.topic.ID}
	for partition := range m.Topic.Partitions {
		if batches := ackBatches(acks, partition); batches != nil {
			topic.Partitions = append(topic.Partitions, kmsg.ShareAcknowledgeRequestTopicPartition{Partition: partition, AcknowledgementBatches: batches})
		}
	}
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID = &m.Topic.Name
	req.MemberID = &m.id
	req.ShareSessionEpoch = s.epoch
	req.Topics = append(req.Topics, topic)

	call, resp, err := s.call(ctx, req)
	codes := make(map[int32]int16)
	if err == nil {
		for _, topic := range resp.(*kmsg.ShareAcknowledgeResponse).Topics {
			for _, p := range topic.Partitions {
				codes[p.Partition] = p.ErrorCode
			}
		}
	}
	s.settle(call, acks, codes)
}

// ackBatches returns a batch for each run of consecutive offsets in one partition.
func ackBatches(acks []ack, partition int32) (batches []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch) {
	for _, a := range acks {
		if a.Partition != partition {
			continue
		}

		offset := int64(a.Offset)
		if len(batches) == 0 || batches[len(batches)-1].LastOffset != offset-1 {
			batches = append(batches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset})
		}
		last := &batches[len(batches)-1]
		last.LastOffset = offset
		last.AcknowledgeTypes = append(last.AcknowledgeTypes, int8(a.kind))
	}
	return batches
}

// settle enters the outcomes of a request's acknowledgments. codes has the error code of each
// partition in the response.
func (s *session) settle(call sharehistory.Call, acks []ack, codes map[int32]int16) {
	m := s.member
	for _, a := range acks {
		code, responded := codes[a.Partition]
		outcome := sharehistory.Unknown
		switch {
		case responded && code == 0:
			outcome = sharehistory.Confirmed
		case code == kerr.InvalidRecordState.Code:
			outcome = sharehistory.NotLocked
		default:
			s.unconfirmed = acks
			m.warn("acknowledgment", kerr.ErrorForCode(code))
		}

		m.history.Acknowledged(call, a.Place, a.kind, outcome)
		m.count(func(c *Counts) { c.addAck(a, outcome) })
	}
}

func (c *Counts) addAck(a ack, outcome sharehistory.Outcome) {
	switch {
	case outcome == sharehistory.Unknown:
		c.Unknown++
	case outcome == sharehistory.NotLocked:
		c.NotLocked++
	case a.kind == share.Release:
		c.Released++
	case a.count >= deliveryLimit: // the record would not return even if the broker ignored this
	case a.kind == share.Accept:
		c.acceptConfirmed = true
	case a.kind == share.Reject:
		c.rejectConfirmed = true
	}
}

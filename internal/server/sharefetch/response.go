package sharefetch

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Upper bounds on the encoded size of the fixed parts of a response. A row is a partition and a
// topic.
const (
	responseBytes = 48
	rowBytes      = 64
	acquiredBytes = 19
)

// text returns the failure's message in a response.
func (f failure) text() *string {
	if f.message == "" {
		return nil
	}
	return new(f.message)
}

// respondToFetch encodes the response to ShareFetch.
func (f *call) respondToFetch() error {
	leaders := request.LeaderHints{Env: f.Env, Listener: f.c.Session.Listener}
	resp := kmsg.ShareFetchResponse{
		Version:                      f.c.Version(),
		AcquisitionLockTimeoutMillis: int32(f.lockDuration.Milliseconds()),
	}

	size := responseBytes
	for _, p := range f.listed() {
		if last := len(resp.Topics) - 1; last < 0 || resp.Topics[last].TopicID != p.id.Topic {
			resp.Topics = append(resp.Topics, kmsg.ShareFetchResponseTopic{TopicID: p.id.Topic})
		}
		row := f.fetchRow(p, &leaders)
		topic := &resp.Topics[len(resp.Topics)-1]
		topic.Partitions = append(topic.Partitions, row)
		size += rowBytes + len(p.fetchFailure.message) + len(p.ackFailure.message)
		size += len(row.Records) + acquiredBytes*len(row.AcquiredRecords)
	}
	for _, e := range leaders.Endpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, endpointOf(e))
	}

	size += leaders.Size()
	if err := f.c.ReserveOut(size, int64(request.BufferSize(size))); err != nil {
		return err
	}

	defer f.c.Meter.StartWork().End()
	f.c.Out = resp.AppendTo(f.c.Prefix.BeginResponse(f.c.Out))
	wire.EndResponse(f.c.Out, 0)

	// Empty responses are free, or a member that polls could never pay its debt.
	if !f.firstDelivery.IsZero() {
		f.byteQuota.Charge(quota.FetchedBytes, len(f.c.Out))
	}
	f.finished = true
	return nil
}

func (f *call) fetchRow(p *partition, leaders *request.LeaderHints) kmsg.ShareFetchResponseTopicPartition {
	row := kmsg.ShareFetchResponseTopicPartition{
		Partition:               p.id.Partition,
		ErrorCode:               int16(p.fetchFailure.code),
		ErrorMessage:            p.fetchFailure.text(),
		AcknowledgeErrorCode:    int16(p.ackFailure.code),
		AcknowledgeErrorMessage: p.ackFailure.text(),
		CurrentLeader:           p.currentLeader(leaders),
		Records:                 []byte{},
	}
	f.Metrics.CountError(wire.KeyShareFetch, row.ErrorCode)
	f.Metrics.CountError(wire.KeyShareFetch, row.AcknowledgeErrorCode)

	// franz-go backs off from a partition that has failed until a response lists it without an error.
	p.unreported = p.fetchFailure.failed()
	if p.delivery == nil {
		return row
	}

	var records int64
	row.Records = p.delivery.batches
	row.AcquiredRecords = make([]kmsg.ShareFetchResponseTopicPartitionAcquiredRecord, len(p.delivery.acquired))
	for i, a := range p.delivery.acquired {
		row.AcquiredRecords[i].FirstOffset = int64(a.First)
		row.AcquiredRecords[i].LastOffset = int64(a.Next - 1)
		row.AcquiredRecords[i].DeliveryCount = int16(a.Count)
		records += a.Len()
	}
	f.Metrics.CountFetched(len(row.Records), int(records))
	return row
}

// respondToAcknowledge encodes the response to ShareAcknowledge.
func (f *call) respondToAcknowledge() error {
	leaders := request.LeaderHints{Env: f.Env, Listener: f.c.Session.Listener}
	resp := &kmsg.ShareAcknowledgeResponse{AcquisitionLockTimeoutMillis: int32(f.lockDuration.Milliseconds())}

	size := responseBytes
	for _, p := range f.listed() {
		if last := len(resp.Topics) - 1; last < 0 || resp.Topics[last].TopicID != p.id.Topic {
			resp.Topics = append(resp.Topics, kmsg.ShareAcknowledgeResponseTopic{TopicID: p.id.Topic})
		}
		topic := &resp.Topics[len(resp.Topics)-1]
		topic.Partitions = append(topic.Partitions, kmsg.ShareAcknowledgeResponseTopicPartition{
			Partition:     p.id.Partition,
			ErrorCode:     int16(p.ackFailure.code),
			ErrorMessage:  p.ackFailure.text(),
			CurrentLeader: kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader(p.currentLeader(&leaders)),
		})
		size += rowBytes + len(p.ackFailure.message)
	}
	for _, e := range leaders.Endpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint(endpointOf(e)))
	}

	f.finished = true
	return f.c.Reply(size+leaders.Size(), func() kmsg.Response { return resp })
}

// listed returns the partitions of the response, ordered by topic. A partition without an update is
// left out, unless it is unreported and the request has fetched.
func (f *call) listed() []*partition {
	var listed []*partition
	for _, p := range f.partitions {
		if p.acknowledged || p.delivery != nil || p.fetchFailure.failed() || p.unreported && p.fetched && f.maxRecords > 0 {
			listed = append(listed, p)
		}
	}

	slices.SortFunc(listed, func(a, b *partition) int {
		return cmp.Or(bytes.Compare(a.id.Topic[:], b.id.Topic[:]), cmp.Compare(a.id.Partition, b.id.Partition))
	})
	return listed
}

// currentLeader names the leader after NOT_LEADER_OR_FOLLOWER (KIP-951), or -1 if it is unknown.
func (p *partition) currentLeader(leaders *request.LeaderHints) (l kmsg.ShareFetchResponseTopicPartitionCurrentLeader) {
	if p.fetchFailure.code != errcode.NotLeaderOrFollower && p.ackFailure.code != errcode.NotLeaderOrFollower {
		return l
	}

	known := leaders.For(p.topic, p.id.Partition, errcode.NotLeaderOrFollower)
	if known == (wire.CurrentLeader{}) {
		known = wire.CurrentLeader{ID: -1, Epoch: -1}
	}
	l.LeaderID = known.ID
	l.LeaderEpoch = known.Epoch
	return l
}

func endpointOf(e wire.Endpoint) kmsg.ShareFetchResponseNodeEndpoint {
	endpoint := kmsg.ShareFetchResponseNodeEndpoint{NodeID: e.ID, Host: e.Host, Port: e.Port}
	if e.Rack != "" {
		endpoint.Rack = new(e.Rack)
	}
	return endpoint
}

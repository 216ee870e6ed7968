package fetch

import (
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The timestamps that stand for a place instead of a time.
const (
	timestampLatest          = -1
	timestampEarliest        = -2
	timestampNewest          = -3 // the record with the largest timestamp (KIP-734)
	timestampEarliestLocal   = -4 // on the disks of the brokers
	timestampLatestTiered    = -5 // in tiered storage, of which there is none
	timestampEarliestPending = -6 // still to be brought there
)

// firstVersion is the first version of ListOffsets that has a timestamp. In version 0 a time asks for something else: for
// segments that are older.
func firstVersion(timestamp int64) int16 {
	switch timestamp {
	case timestampLatest, timestampEarliest:
		return 0
	case timestampNewest:
		return 7
	case timestampEarliestLocal:
		return 8
	case timestampLatestTiered:
		return 9
	case timestampEarliestPending:
		return 11
	}
	if timestamp < 0 {
		return math.MaxInt16
	}
	return 1
}

// listOffsets answers ListOffsets, version 0 to 11. The latest offset is the high watermark at either isolation level: there are
// no transactions. All is read after this node has confirmed that it leads: no record that was acknowledged before the request
// came is missing from what it says.
func (h *Handler) ListOffsets(c *request.Call, req *kmsg.ListOffsetsRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout)
	defer cancel()
	const response, topic, partition = 16, 16, 32 // more than the fixed parts of each
	size, partitions := response, 0
	for i := range req.Topics {
		size += topic + len(req.Topics[i].Topic) + len(req.Topics[i].Partitions)*partition
		partitions += len(req.Topics[i].Partitions)
	}
	find := h.Resolver(ctx)
	lookups := make([]lookup, 0, partitions)
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		for j := range req.Topics[i].Partitions {
			lookups = append(lookups, lookup{topic: found, unconfirmed: found == nil && find.Unconfirmed, requested: &req.Topics[i].Partitions[j]})
		}
	}
	h.runLookups(ctx, c, lookups)
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrListOffsetsResponse()
		resp.Topics = make([]kmsg.ListOffsetsResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = lookups[j].row()
			}
			lookups = lookups[len(topic.Partitions):]
		}
		return resp
	})
}

// lookup is a partition of which an offset is wanted.
type lookup struct {
	topic       *metadata.Topic // nil: it does not exist
	unconfirmed bool            // the topic may exist
	requested   *kmsg.ListOffsetsRequestTopicPartition
	leader      request.Partition
	code        errcode.Code
	found       offsetResult
}

// place is where a record is, and when; -1 each when there is none.
type offsetResult struct {
	offset    batch.Offset
	timestamp int64 // -1 when it was not asked for
	epoch     int32
}

var noOffset = offsetResult{-1, -1, -1}

// look carries out lookups, some at a time. Only those of partitions that this node takes itself to lead have to wait.
func (h *Handler) runLookups(ctx context.Context, c *request.Call, lookups []lookup) {
	waiting := make([]int32, 0, len(lookups))
	searched := make(map[lookupKey]bool)
	for i := range lookups {
		l := &lookups[i]
		l.found = noOffset
		if l.unconfirmed {
			l.code = errcode.NotLeaderOrFollower
			continue
		}
		if l.leader, _, l.code = h.LeaderPartition(l.topic, l.requested.Partition, l.requested.CurrentLeaderEpoch); l.code != errcode.None {
			continue
		}
		if t := l.requested.Timestamp; t >= 0 || t == timestampNewest { // a batch is read: once for each partition and request
			key := lookupKey{l.topic.ID, l.requested.Partition}
			if searched[key] {
				l.code = errcode.InvalidRequest
				continue
			}
			searched[key] = true
		}
		waiting = append(waiting, int32(i))
	}
	request.Parallel(len(waiting), func(i int) { lookups[waiting[i]].execute(ctx, h, c) })
	for i := range lookups {
		if l := &lookups[i]; l.code == errcode.NotLeaderOrFollower && !l.unconfirmed {
			l.code = h.notLeaderCode(c.Version(), l.topic, l.requested.Partition)
		}
	}
}

func (l *lookup) execute(ctx context.Context, h *Handler, c *request.Call) {
	requested := l.requested.Timestamp
	if c.Version() < firstVersion(requested) {
		l.code = errcode.UnsupportedVersion
		return
	}
	var status partition.Status
	if status, l.code = h.ConfirmLeader(ctx, l.leader, l.topic, l.requested.Partition, l.requested.CurrentLeaderEpoch); l.code != errcode.None {
		return
	}
	switch requested {
	case timestampLatest:
		l.found = offsetResult{status.HighWatermark, -1, int32(status.Term)}
	case timestampEarliest, timestampEarliestLocal:
		l.found = offsetResult{status.LogStart, -1, int32(status.Term)}
	case timestampLatestTiered, timestampEarliestPending:
	default:
		search := timeSearch{handler: h, call: c, log: l.leader, from: status.LogStart, end: status.HighWatermark}
		found, err := search.run(requested)
		if err != nil {
			h.LogStorageError("search by time failed", l.topic, l.requested.Partition, search.from, err)
			l.code = searchCode(err)
			return
		}
		l.found = found
	}
}

// notLeading is the code for a partition that this node does not lead: another one does, or it is elected and not ready
// yet, or nobody knows. The error that says so is new in version 5 (KIP-207).
func (h *Handler) notLeaderCode(version int16, topic *metadata.Topic, index int32) errcode.Code {
	switch known := h.Node.Leadership(topic, index); {
	case known.Ready && known.Leader != h.Node.NodeID():
		return errcode.NotLeaderOrFollower
	case version < 5:
		return errcode.LeaderNotAvailable
	default:
		return errcode.OffsetNotAvailable
	}
}

func (l *lookup) row() kmsg.ListOffsetsResponseTopicPartition {
	p := kmsg.NewListOffsetsResponseTopicPartition()
	p.Partition, p.ErrorCode = l.requested.Partition, int16(l.code)
	p.Timestamp, p.Offset, p.LeaderEpoch = l.found.timestamp, int64(l.found.offset), l.found.epoch
	// In version 0 none of these fields exists; an answer without an error has a list of offsets instead.
	if l.code == errcode.None && l.requested.MaxNumOffsets > 0 {
		p.OldStyleOffsets = []int64{int64(l.found.offset)}
	}
	return p
}

// lookupKey identifies a partition within a request.
type lookupKey struct {
	topic [16]byte
	index int32
}

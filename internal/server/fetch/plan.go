package fetch

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchedName is what a client names a topic by: below version 13 the name, from there on the id. The other one is zero.
type fetchedName struct {
	name string
	id   [16]byte
}

// fetchedTopic is a topic of a request, or of a session.
type fetchedTopic struct {
	fetchedName
	found      *metadata.Topic // nil: it does not exist
	view       *metadata.View  // in which it was found
	partitions int             // in the session
}

// resolve finds the topic as it is now, or says with which code it is unknown.
func (t *fetchedTopic) resolve(find *request.TopicResolver, version int16) errcode.Code {
	if t.found != nil && t.view == find.View {
		return errcode.None
	}
	absent := errcode.UnknownTopicOrPartition
	if version >= request.TopicIDVersionMin {
		absent = errcode.UnknownTopicID
		t.found = find.ByID(t.id)
	} else {
		t.found = find.ByName(t.name)
	}
	if t.view = find.View; t.found != nil {
		return errcode.None
	}
	return find.NotFoundCode(absent, errcode.NotLeaderOrFollower)
}

// fetchedPartition is a partition of a request, or of a session, and what is planned for it.
type fetchedPartition struct {
	topic            *fetchedTopic
	index            int32
	epoch            int32 // the leader epoch that the client knows; negative: none
	from             batch.Offset
	lastFetchedEpoch int32 // the leader epoch of the record before from, when the client says so (KIP-595); negative: it does not
	maxBytes         int32
	fetchPlan
	sessionState
}

// fetchPlan is what one request finds out of a partition.
type fetchPlan struct {
	code   errcode.Code
	loaded bool // what follows is as it was when the partition was looked at last
	// sized: size is how many bytes are to be read, within limit, and first when nothing is planned before it.
	sized, first bool
	size, limit  int
	leader       wire.CurrentLeader // with some codes
	partition    request.Partition
	// of the partition's status
	highWatermark, logStart batch.Offset
	term                    batch.Term        // at the first look; 0: there was none yet
	outOfRange              request.Partition // nil, or where the offset seems not to exist, or not to be what the client goes on from
	diverging               *wire.EpochEnd    // where it has parted from what the client goes on from
}

// ask takes over what a client wants of the partition.
func (p *fetchedPartition) update(requested *kmsg.FetchRequestTopicPartition) {
	p.epoch, p.from, p.lastFetchedEpoch = requested.CurrentLeaderEpoch, batch.Offset(requested.FetchOffset), requested.LastFetchedEpoch
	p.maxBytes = max(requested.PartitionMaxBytes, 0)
}

// planWithin plans for one partition, with room left for as many bytes. The first batch of a response is returned even
// if it is larger than any limit, so that a consumer always gets on (KIP-74).
func (p *fetchedPartition) planWithin(h *Handler, room int, first bool) {
	if !p.loaded && p.diverging == nil {
		p.load(h)
	}
	if p.code != errcode.None || p.diverging != nil || p.outOfRange != nil {
		return
	}
	limit := max(min(int(p.maxBytes), room), 0)
	if p.sized && limit == p.limit && first == p.first {
		return // as planned before
	}
	p.sized, p.limit, p.first, p.size = true, limit, first, 0
	if p.from >= p.highWatermark || limit == 0 && !first {
		return
	}
	n, err := p.partition.Available(p.from, limit)
	switch {
	case err != nil:
		p.code = h.readErrorCode(p, err)
	case n <= limit || first:
		p.size = n
	}
}

// look finds out how the partition is. It is watched before that, if at all, so that nothing is missed after it.
func (p *fetchedPartition) load(h *Handler) {
	p.sized, p.size = false, 0
	replica, code := h.LocalPartition(p.topic.found, p.index)
	var status partition.Status
	if code == errcode.None {
		if p.changes != nil {
			p.watch(replica)
		}
		status, code = request.CheckLeader(replica, p.epoch)
	}
	if code == errcode.None && p.term != 0 && p.term != status.Term {
		code = errcode.NotLeaderOrFollower // it is another leader than the one that the client began to wait for
	}
	if p.code = code; code != errcode.None {
		return
	}
	begins := p.term == 0
	p.loaded, p.term = true, status.Term
	if p.from < status.LogStart || p.from > status.NextOffset || begins && p.diverges(replica) {
		p.outOfRange = replica
		return
	}
	p.partition, p.highWatermark, p.logStart = replica, status.HighWatermark, status.LogStart
}

// parts tells whether the client seems to have read what is not in the log.
func (p *fetchedPartition) diverges(partition request.Partition) bool {
	if p.lastFetchedEpoch < 0 {
		return false
	}
	epoch, end, err := partition.EpochEnd(p.lastFetchedEpoch)
	return err != nil || !p.continuesLog(epoch, end)
}

// follows tells whether the client goes on from what is in the log, by the end of the epoch that it has read last.
func (p *fetchedPartition) continuesLog(epoch int32, end batch.Offset) bool {
	return p.lastFetchedEpoch < 0 || epoch == p.lastFetchedEpoch && end >= p.from
}

// settle finds the code of an offset that is outside, once the leader has confirmed that it leads.
func (p *fetchedPartition) confirmOutOfRange(ctx context.Context, h *Handler) {
	status, code := h.ConfirmLeader(ctx, p.outOfRange, p.topic.found, p.index, p.epoch)
	switch p.code = code; {
	case code != errcode.None:
	case p.from < status.LogStart || p.from > status.NextOffset:
		p.code = errcode.OffsetOutOfRange
	default:
		p.setDiverging(status)
	}
}

// part says where the log has parted from what the client has read, or has it ask again.
func (p *fetchedPartition) setDiverging(status partition.Status) {
	epoch, end, err := p.outOfRange.EpochEnd(p.lastFetchedEpoch)
	switch {
	case err != nil || p.continuesLog(epoch, end):
		p.code = errcode.NotLeaderOrFollower
	case end < 0:
		p.code = errcode.OffsetOutOfRange
	default:
		p.diverging = &wire.EpochEnd{Epoch: epoch, Offset: int64(end)}
		p.partition, p.highWatermark, p.logStart, p.outOfRange = p.outOfRange, status.HighWatermark, status.LogStart, nil
	}
}

// failedRead is the code of a failed read. When the log has moved away from under it, the client asks again.
func (h *Handler) readErrorCode(p *fetchedPartition, err error) errcode.Code {
	h.LogStorageError("fetch failed", p.topic.found, p.index, p.from, err)
	if code := errcode.OfRead(err); code != errcode.OffsetOutOfRange {
		return code
	}
	return errcode.NotLeaderOrFollower
}

// read appends what is planned for the partition to dst, and no more, though more may be there by now: dst has room for
// the plan.
func (p *fetchedPartition) read(h *Handler, dst []byte) ([]byte, wire.FetchResult) {
	if p.code != errcode.None || p.size == 0 {
		return dst, p.result(p.code)
	}
	read, err := p.partition.Read(dst, p.from, p.size, false)
	if err != nil {
		return dst, p.result(h.readErrorCode(p, err))
	}
	h.Metrics.CountFetched(len(read)-len(dst), countRecords(read[len(dst):]))
	return read, p.result(errcode.None)
}

// splice encodes the partition and leaves its records in their files. It does nothing, and is false, when they have to be read.
func (p *fetchedPartition) splice(c *request.Call, e *wire.FetchEncoder) (wire.FetchResult, bool) {
	if !c.Plain || p.code != errcode.None || p.size < spliceBytesMin {
		return wire.FetchResult{}, false
	}
	ranges, size := p.partition.Fresh(p.from, p.size), 0
	if len(ranges) == 0 {
		return wire.FetchResult{}, false
	}
	for _, r := range ranges {
		first, next := r.Offsets()
		c.Env.Metrics.CountFetched(r.Length, int(next-first))
		size += r.Length
	}
	c.Env.Metrics.SendfileBytes.Add(float64(size))
	result := p.result(errcode.None)
	At := e.SplicedPartition(result, size)
	for _, r := range ranges {
		c.Splices = append(c.Splices, request.Splice{At, r})
	}
	return result, true
}

// result is what the response says of the partition, once its records are found.
func (p *fetchedPartition) result(code errcode.Code) wire.FetchResult {
	result := wire.FetchResult{Index: p.index, Code: int16(code), HighWatermark: -1, LogStartOffset: -1, Leader: p.leader, Diverging: p.diverging}
	if code == errcode.None {
		// The plan is newer than the status that it began with, and may reach above that high watermark.
		result.HighWatermark = int64(max(p.highWatermark, p.partition.Status().HighWatermark))
		result.LogStartOffset = int64(p.logStart)
	}
	return result
}

// countRecords is how many records whole batches have.
func countRecords(batches []byte) (records int) {
	for {
		h, ok := batch.ParseHeader(batches)
		if !ok || h.Size > len(batches) {
			return records
		}
		records += int(h.Count)
		batches = batches[h.Size:]
	}
}

// spliceBytesMin is how many bytes of one partition are worth system calls of their own. Fewer are copied into the response.
const spliceBytesMin = 64 << 10

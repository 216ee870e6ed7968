package fetch

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchedName identifies a topic by name before v13 and by ID from v13. The other field is zero.
type fetchedName struct {
	name string
	id   [16]byte
}

// fetchedTopic is a topic of a request or session.
type fetchedTopic struct {
	fetchedName
	found      *metadata.Topic // nil if not found
	code       errcode.Code    // why it is not
	view       *metadata.View  // the view that found came from
	partitions int             // number of partitions in the session
}

// resolve looks the topic up in the current view. It returns an error code if it is denied or not
// found.
func (t *fetchedTopic) resolve(find *request.TopicResolver, version int16) errcode.Code {
	if t.view == find.View {
		return t.code
	}

	absent := errcode.UnknownTopicOrPartition
	if version >= request.TopicIDVersionMin {
		absent = errcode.UnknownTopicID
		t.found = find.ByID(t.id)
	} else {
		t.found = find.ByName(t.name)
	}

	t.view = find.View
	t.code = errcode.None
	if t.found == nil {
		t.code = find.NotFoundCode(absent, errcode.NotLeaderOrFollower)
	}
	return t.code
}

// fetchedPartition is a partition of a request or session, with its plan.
type fetchedPartition struct {
	topic *fetchedTopic
	index int32
	epoch int32 // the client's current leader epoch; negative if not given
	from  batch.Offset
	// leader epoch of the record before from (KIP-595); negative if not given
	lastFetchedEpoch int32
	maxBytes         int32
	fetchPlan
	sessionState
}

// fetchPlan is the per-request state of a partition.
type fetchPlan struct {
	code          errcode.Code
	readCommitted bool
	markers       bool // the client gets gap markers (gap.go)
	loaded        bool // the fields below reflect the replica's status at the last load
	// sized means that size is the number of bytes to read, computed for limit and first. first
	// means that no records are planned before this partition.
	sized, first bool
	size, limit  int
	// full means that the limit left records out, and lagging that they start in a sealed segment.
	full, lagging  bool
	mayListAborted bool               // the response has room for aborted transactions
	leader         wire.CurrentLeader // set for some error codes
	// inside means that the first planned batch starts before from, and searched that findGap has
	// read it. If from is behind its last record, gapEnd is where the batch ends, and otherwise 0.
	inside, searched bool
	gapEnd           batch.Offset
	gapTerm          batch.Term // of that batch
	partition        request.Partition
	// From the replica's status.
	highWatermark, lastStable, logStart batch.Offset
	term                                batch.Term        // at the first load; 0 before it
	outOfRange                          request.Partition // set if the offset appears out of range or divergent
	// where the log diverges from what the client has read
	diverging *wire.EpochEnd
	preferred int32        // the follower that the client should read from instead, or 0
	following bool         // the replica serves as a follower
	logEnd    batch.Offset // of a follower
	// lastLeader is the last leader that the replica knew, and wayBack the one to name if this node
	// cannot serve. Both are node IDs or 0.
	lastLeader, wayBack int32
}

// update takes the fetch position and limits from the request.
func (p *fetchedPartition) update(requested *kmsg.FetchRequestTopicPartition) {
	p.epoch = requested.CurrentLeaderEpoch
	p.from = batch.Offset(requested.FetchOffset)
	p.lastFetchedEpoch = requested.LastFetchedEpoch
	p.maxBytes = max(requested.PartitionMaxBytes, 0)
}

// planWithin plans one partition given the remaining bytes of the response. first means that no
// records are planned before it.
func (p *fetchedPartition) planWithin(h *Handler, rack consumerRack, remaining int, first bool) {
	if !p.loaded && p.diverging == nil {
		p.load(h, rack)
	}
	if p.code != errcode.None || p.diverging != nil || p.outOfRange != nil || p.preferred != 0 {
		return
	}

	limit := max(min(int(p.maxBytes), remaining), 0)
	if p.sized && limit == p.limit && first == p.first {
		return // the previous plan still holds
	}
	p.sized = true
	p.limit = limit
	p.first = first
	p.size = 0
	p.full = false
	p.lagging = false
	if p.from >= p.end() || limit == 0 && !first {
		return
	}

	a, err := p.availability(limit)
	if err != nil {
		p.code = h.readErrorCode(p, err)
		return
	}

	// The first batch of a response is returned even if it exceeds every limit, so that consumers
	// always progress (KIP-74).
	if a.Bytes <= limit || first {
		p.size = a.Bytes
	}
	p.full = a.More || p.size < a.Bytes
	p.lagging = p.full && a.Sealed
	p.inside = a.Inside
	p.mayListAborted = a.MayListAborted
}

// availability describes what the partition has for the consumer within a limit.
func (p *fetchedPartition) availability(limit int) (partition.Availability, error) {
	switch {
	case p.getsOnlyMarker():
		return partition.Availability{Bytes: batch.MarkerSize}, nil
	case p.readCommitted:
		return p.partition.AvailableStable(p.start(), limit)
	default:
		return p.partition.Available(p.start(), limit)
	}
}

// end returns the first offset that the consumer may not read yet.
func (p *fetchedPartition) end() batch.Offset {
	if p.readCommitted {
		return p.lastStable
	}
	return p.highWatermark
}

// abortedMax returns how many aborted transactions the planned records can list: one for each
// batch. An exact count would have to read from the disk each time the request is planned.
func (p *fetchedPartition) abortedMax() int {
	if !p.mayListAborted {
		return 0
	}
	return p.size / batch.HeaderSize
}

// setOffsets makes the plan use a replica with the given status.
func (p *fetchedPartition) setOffsets(replica request.Partition, status *partition.Status) {
	p.partition = replica
	p.highWatermark = status.HighWatermark
	p.lastStable = status.LastStable
	p.logStart = status.LogStart
}

// available returns the bytes that count toward the request's minimum. Whole batches rarely add up
// to the limit, so a full partition counts as its limit.
func (p *fetchedPartition) available() int {
	if p.full {
		return max(p.size, p.limit)
	}
	return p.size
}

// load reads the replica's status, and checks that the replica may serve the fetch offset.
func (p *fetchedPartition) load(h *Handler, rack consumerRack) {
	p.sized = false
	p.size = 0
	p.preferred = 0

	replica, code := h.LocalPartition(p.topic.found, p.index)
	var status partition.Status
	if code == errcode.None {
		// The watch is set before the status is read, so that no later change is missed.
		if p.changes != nil {
			p.watch(replica)
		}
		status, code = request.CheckLeader(replica, p.epoch)
		p.lastLeader = status.LastLeader.Node()

		p.following = rack.local && p.servesAsFollower(h, &status)
		if p.following {
			code = request.CheckEpoch(status.Term, p.epoch)
		}
	}
	if code == errcode.None && p.term != 0 && p.term != status.Term {
		code = errcode.NotLeaderOrFollower // leadership changed during the wait
	}
	p.code = code
	if code != errcode.None {
		return
	}

	firstLoad := p.term == 0
	p.loaded = true
	p.term = status.Term
	if p.following {
		p.loadFollower(replica, &status)
		return
	}

	// This is only a suspicion until confirmOutOfRange, because the leader may have been deposed.
	if p.from < status.LogStart || p.from > status.NextOffset || firstLoad && p.diverges(replica) {
		p.outOfRange = replica
		return
	}

	p.setOffsets(replica, &status)
	if p.from <= status.HighWatermark {
		p.preferred = p.preferredReplica(h, rack, &status)
	}
}

// diverges reports whether the client appears to have read records that are not in the log.
func (p *fetchedPartition) diverges(partition request.Partition) bool {
	if p.lastFetchedEpoch < 0 {
		return false
	}
	epoch, end, err := partition.EpochEnd(p.lastFetchedEpoch)
	return err != nil || !p.continuesLog(epoch, end)
}

// continuesLog reports whether the client's position is consistent with the log, given the end of
// its last fetched epoch.
func (p *fetchedPartition) continuesLog(epoch int32, end batch.Offset) bool {
	return p.lastFetchedEpoch < 0 || epoch == p.lastFetchedEpoch && end >= p.from
}

// confirmOutOfRange confirms leadership, then rechecks an offset that appeared out of range or
// divergent. Past the log end, a client that sends its last fetched epoch learns where to resume.
func (p *fetchedPartition) confirmOutOfRange(ctx context.Context, h *Handler) {
	status, code := h.ConfirmLeader(ctx, p.outOfRange, p.topic.found, p.index, p.epoch)
	p.code = code
	if code != errcode.None {
		return
	}

	if p.from < status.LogStart || p.from > status.NextOffset && p.lastFetchedEpoch < 0 {
		p.code = errcode.OffsetOutOfRange
		return
	}
	p.setDiverging(status)
}

// setDiverging records where the log diverges from what the client has read, or sets an error code.
func (p *fetchedPartition) setDiverging(status partition.Status) {
	epoch, end, err := p.outOfRange.EpochEnd(p.lastFetchedEpoch)
	switch {
	case err != nil || p.continuesLog(epoch, end):
		// Nothing proves the position wrong, so the client keeps it and tries again.
		p.code = errcode.NotLeaderOrFollower
	case end < 0:
		p.code = errcode.OffsetOutOfRange
	default:
		p.diverging = &wire.EpochEnd{Epoch: epoch, Offset: int64(end)}
		p.setOffsets(p.outOfRange, &status)
		p.outOfRange = nil
	}
}

// readErrorCode logs a failed read and returns its code. If the log start offset moved during the
// read, the code is retriable.
func (h *Handler) readErrorCode(p *fetchedPartition, err error) errcode.Code {
	h.LogStorageError("fetch failed", p.topic.found, p.index, p.from, err)
	if code := errcode.OfRead(err); code != errcode.OffsetOutOfRange {
		return code
	}
	return errcode.NotLeaderOrFollower
}

// read appends the planned records to dst, and at most one gap marker beyond the plan. It reads no
// more than planned even if more is available by now, because dst is sized for the plan.
func (p *fetchedPartition) read(h *Handler, dst []byte) ([]byte, wire.FetchResult) {
	if p.code != errcode.None || p.size == 0 {
		return dst, p.result(p.code)
	}

	read, aborted, err := p.readPlanned(dst)
	if err != nil {
		return dst, p.result(h.readErrorCode(p, err))
	}

	result := p.result(errcode.None)
	if len(aborted) > p.abortedMax() { // compaction has removed the planned records, and these follow
		return dst, result
	}
	result.Aborted = make([]wire.AbortedTransaction, len(aborted))
	for i, t := range aborted {
		result.Aborted[i] = wire.AbortedTransaction{ProducerID: int64(t.ProducerID), FirstOffset: int64(t.FirstOffset)}
	}

	records, last := batch.CountRecords(read[len(dst):])
	if p.markers {
		read = p.markLastGap(h, read, len(dst)+last)
	}

	h.Metrics.CountFetched(len(read)-len(dst), records)
	return read, result
}

func (p *fetchedPartition) readPlanned(dst []byte) ([]byte, []txnstate.Listed, error) {
	if p.getsOnlyMarker() {
		return append(dst, batch.NewGapMarker(p.gapEnd-1, p.gapTerm)...), nil, nil
	}
	if p.readCommitted {
		return p.partition.ReadStable(dst, p.start(), p.size)
	}
	read, err := p.partition.Read(dst, p.start(), p.size, false)
	return read, nil, err
}

// splice encodes the partition and leaves its records in the file. If the records must be read
// instead, it does nothing and returns false.
func (p *fetchedPartition) splice(c *request.Call, e *wire.FetchEncoder) (wire.FetchResult, bool) {
	if !c.CanSplice || p.code != errcode.None || p.size < spliceBytesMin {
		return wire.FetchResult{}, false
	}

	fresh := request.Partition.Fresh
	if p.readCommitted {
		fresh = request.Partition.FreshStable
	}
	ranges := fresh(p.partition, p.start(), p.size)
	if len(ranges) == 0 {
		return wire.FetchResult{}, false
	}

	size := 0
	for _, r := range ranges {
		size += r.Length
		if !r.HasFrames() { // the connection counts the others when it reads them
			first, next := r.Offsets()
			c.Env.Metrics.CountFetched(r.Length, int(next-first))
		}
	}

	result := p.result(errcode.None)
	at := e.SplicedPartition(result, size)
	for _, r := range ranges {
		c.Splices = append(c.Splices, request.Splice{At: at, Batches: r, Log: p.partition})
	}
	return result, true
}

// result returns the partition's response fields.
func (p *fetchedPartition) result(code errcode.Code) wire.FetchResult {
	result := wire.FetchResult{
		Index:            p.index,
		Code:             int16(code),
		HighWatermark:    -1,
		LastStableOffset: -1,
		LogStartOffset:   -1,
		Leader:           p.leader,
		Diverging:        p.diverging,
	}

	if code == errcode.None {
		// The records are newer than the loaded status and may extend past its offsets.
		status := p.partition.Status()
		result.HighWatermark = int64(max(p.highWatermark, status.HighWatermark))
		result.LastStableOffset = int64(max(p.lastStable, status.LastStable))
		result.LogStartOffset = int64(p.logStart)
		result.PreferredReplica = p.preferred
	} else if code == errcode.NotLeaderOrFollower || code == errcode.StorageError {
		result.PreferredReplica = p.wayBack
	}
	return result
}

// spliceBytesMin is the smallest amount of one partition's records for which sendfile is worth its
// system calls. Less is copied into the response.
const spliceBytesMin = 64 << 10

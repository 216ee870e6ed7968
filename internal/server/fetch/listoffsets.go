package fetch

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Special timestamps in a ListOffsets request.
const (
	timestampLatest          = -1
	timestampEarliest        = -2
	timestampNewest          = -3 // the record with the largest timestamp (KIP-734)
	timestampEarliestLocal   = -4 // the first offset on the brokers' disks
	timestampLatestTiered    = -5 // the last offset in tiered storage, which is not supported
	timestampEarliestPending = -6 // the first offset not yet uploaded to tiered storage
)

// firstVersion returns the first ListOffsets version that supports timestamp. In v0 an ordinary
// timestamp has another meaning: it asks for older segments.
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

// ListOffsets handles ListOffsets v0-11. The latest offset is the high watermark, or with
// read_committed the last stable offset, and lookups by time end there. As in Kafka, they can find
// a marker or an aborted record. Offsets are read after confirming leadership, so they cover every
// record acknowledged before the request. With wire.RequestKeyLookup, it returns the offsets of an
// idempotency key instead.
func (h *Handler) ListOffsets(c *request.Call, req *kmsg.ListOffsetsRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout)
	defer cancel()

	size, partitions := plainOffsetsSize(req)
	wantsKeys := wire.RequestsKeyStats(req)
	wantsGaps := wire.RequestsGaps(req)
	wantsLost := wire.RequestsLostRange(req)
	if wantsKeys {
		size += partitions * wire.KeyStatsBytes
	}
	if wantsLost {
		size += partitions * wire.LostRangeBytes
	}

	find := c.Resolver(ctx)
	key, byKey := wire.RequestsKeyLookup(req)
	if byKey {
		size += partitions * wire.KeyWindowBytes
		c.Rule.Topics = acl.Read     // a key is a part of its record
		find = c.LeasedResolver(ctx) // the keys of a deleted topic or of an earlier dedup.by do not count
	}

	lookups := make([]lookup, 0, partitions)
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		if byKey && found != nil && !supportsKeyLookup(found) {
			find.Confirm() // the rejection is fatal, and another node may just have set dedup.by
			found = find.ByName(req.Topics[i].Topic)
			if find.Unconfirmed {
				found = nil
			}
		}
		for j := range req.Topics[i].Partitions {
			lookups = append(lookups, lookup{
				topic:         found,
				hidden:        find.Failure(found, errcode.NotLeaderOrFollower),
				requested:     &req.Topics[i].Partitions[j],
				readCommitted: req.IsolationLevel != readUncommitted,
				wantsGaps:     wantsGaps,
			})
		}
	}

	h.runLookups(ctx, c, lookups, key, byKey)
	for i := range lookups {
		size += wire.GapsBytes(lookups[i].gaps)
	}

	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrListOffsetsResponse()
		resp.Topics = make([]kmsg.ListOffsetsResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = lookups[j].row()
				if byKey && lookups[j].code == errcode.None {
					wire.SetKeyWindow(&topic.Partitions[j], lookups[j].keyWindow)
				}
				wire.SetGaps(&topic.Partitions[j], lookups[j].gaps)
				if wantsLost {
					wire.SetLostRange(&topic.Partitions[j], lookups[j].lost)
				}
				if wantsKeys && !isWriteOnly(&find.Guard, topic.Topic) {
					h.addKeyStats(&topic.Partitions[j], &lookups[j])
				}
			}
			lookups = lookups[len(topic.Partitions):]
		}
		return resp
	})
}

// plainOffsetsSize returns an upper bound on the size of a response without tagged fields, and the
// number of its partitions.
func plainOffsetsSize(req *kmsg.ListOffsetsRequest) (size, partitions int) {
	const response, topic, partition = 16, 16, 32 // upper bounds on the fixed parts
	size = response
	for i := range req.Topics {
		size += topic + len(req.Topics[i].Topic) + len(req.Topics[i].Partitions)*partition
		partitions += len(req.Topics[i].Partitions)
	}
	return size, partitions
}

// lookup is the ListOffsets request for one partition.
type lookup struct {
	topic         *metadata.Topic // nil if not found
	hidden        errcode.Code    // set if the topic was not found but may exist
	readCommitted bool
	wantsGaps     bool
	requested     *kmsg.ListOffsetsRequestTopicPartition
	leader        request.Partition
	code          errcode.Code
	found         offsetResult
	keyWindow     time.Duration // the remaining window of the idempotency key that was found
	// From the confirmed status. end is the first offset that the client may not read yet.
	logStart, end batch.Offset
	term          batch.Term
	gaps          gaps.List
	lost          lostrange.Range
}

// offsetResult is a record's offset, timestamp and leader epoch. All are -1 if there is no record.
type offsetResult struct {
	offset    batch.Offset
	timestamp int64 // -1 unless the lookup was by timestamp or by key
	epoch     int32
}

var noOffset = offsetResult{offset: -1, timestamp: -1, epoch: -1}

// runLookups executes lookups in parallel. Only partitions that this node believes it leads have to
// wait.
func (h *Handler) runLookups(
	ctx context.Context, c *request.Call, lookups []lookup, idempotencyKey []byte, byKey bool,
) {
	waiting := make([]int32, 0, len(lookups))
	searched := make(map[lookupKey]bool)
	for i := range lookups {
		l := &lookups[i]
		l.found = noOffset
		l.code = l.hidden
		if l.code != errcode.None {
			continue
		}

		l.leader, _, l.code = h.LeaderPartition(l.topic, l.requested.Partition, l.requested.CurrentLeaderEpoch)
		if l.code != errcode.None {
			continue
		}

		// A search reads a batch, and offset gaps take up to 2 KiB, so both are allowed once per
		// partition and request.
		if t := l.requested.Timestamp; byKey || l.wantsGaps || t >= 0 || t == timestampNewest {
			key := lookupKey{topic: l.topic.ID, index: l.requested.Partition}
			if searched[key] {
				l.code = errcode.InvalidRequest
				continue
			}
			searched[key] = true
		}
		waiting = append(waiting, int32(i))
	}

	// Searches come second, so that a slow disk does not use up the time for the confirmations.
	if byKey {
		request.ParallelReads(len(waiting), func(i int) { lookups[waiting[i]].findKey(ctx, idempotencyKey) })
		request.ParallelReads(len(waiting), func(i int) { lookups[waiting[i]].readTimestamp(h, c) })
	} else {
		request.ParallelReads(len(waiting), func(i int) { lookups[waiting[i]].confirm(ctx, h, c.Version()) })
		request.ParallelReads(len(waiting), func(i int) { lookups[waiting[i]].execute(h, c) })
	}

	for i := range lookups {
		if l := &lookups[i]; l.code == errcode.NotLeaderOrFollower && l.hidden == errcode.None {
			l.code = h.notLeaderCode(c.Version(), l.topic, l.requested.Partition)
		}
	}
}

func (l *lookup) confirm(ctx context.Context, h *Handler, version int16) {
	if version < firstVersion(l.requested.Timestamp) {
		l.code = errcode.UnsupportedVersion
		return
	}

	var status partition.Status
	status, l.code = h.ConfirmLeader(ctx, l.leader, l.topic, l.requested.Partition, l.requested.CurrentLeaderEpoch)
	l.logStart = status.LogStart
	l.lost = status.Lost
	l.end = status.HighWatermark
	l.term = status.Term
	if l.wantsGaps {
		l.gaps = status.Gaps
	}
	if l.readCommitted {
		l.end = status.LastStable
	}
}

func (l *lookup) execute(h *Handler, c *request.Call) {
	if l.code != errcode.None {
		return
	}

	requested := l.requested.Timestamp
	switch requested {
	case timestampLatest:
		l.found = offsetResult{offset: l.end, timestamp: -1, epoch: int32(l.term)}
	case timestampEarliest, timestampEarliestLocal:
		l.found = offsetResult{offset: l.logStart, timestamp: -1, epoch: int32(l.term)}
	case timestampLatestTiered, timestampEarliestPending:
	default:
		search := timeSearch{handler: h, call: c, log: l.leader, from: l.logStart, end: l.end}
		found, err := search.run(requested)
		if err != nil {
			h.LogStorageError("timestamp lookup failed", l.topic, l.requested.Partition, search.from, err)
			l.code = searchCode(err)
			return
		}
		l.found = found
	}
}

// notLeaderCode returns the code for a partition that this node does not lead. It distinguishes
// another leader from a leader that is unknown or not ready; the code for the latter is new in v5
// (KIP-207).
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
	p.Partition = l.requested.Partition
	p.ErrorCode = int16(l.code)
	p.Timestamp = l.found.timestamp
	p.Offset = int64(l.found.offset)
	p.LeaderEpoch = l.found.epoch

	// v0 has a list of offsets instead of these fields.
	if l.code == errcode.None && l.requested.MaxNumOffsets > 0 {
		p.OldStyleOffsets = []int64{int64(l.found.offset)}
	}
	return p
}

// isWriteOnly reports whether the client may write to a topic but not read it. The counts of duplicates
// and conflicts would tell it whether a guess at a stored record was right.
func isWriteOnly(g *request.Guard, topic string) bool {
	return !g.Allows(acl.Read, acl.Topic(topic)) && g.Allows(acl.Write, acl.Topic(topic))
}

// addKeyStats describes the idempotency keys of a partition, if its topic has any.
func (h *Handler) addKeyStats(row *kmsg.ListOffsetsResponseTopicPartition, l *lookup) {
	if l.code != errcode.None {
		return
	}
	configured := settings.TopicKeys(l.topic.Settings)
	if configured.By == settings.KeyByNone {
		return
	}

	status := l.leader.Status()
	counts := h.Node.KeyCounts(l.topic.ID, l.requested.Partition)
	if status.ReadOnly { // the replica has not loaded its keys, which is not the same as holding none
		return
	}

	stats := wire.KeyStats{
		Held:       status.KeysHeld,
		Window:     status.KeyWindow,
		Duplicates: counts.Duplicates,
		Conflicts:  counts.Conflicts,
		Unread:     status.KeysUnread,
		Totals:     new(wire.KeyTotals(status.KeyTotals)),
	}
	if configured.MissesHeader(counts.Spelling) { // the settings may have been corrected since
		stats.Spelling = counts.Spelling
	}
	wire.SetKeyStats(row, stats)
}

// lookupKey identifies a partition within a request.
type lookupKey struct {
	topic [16]byte
	index int32
}

package wire

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// OnceMQ extends some of Kafka's requests and responses with the tagged fields in this file. Other
// clients and brokers skip them (KIP-482), and Kafka numbers its own tags from 0.

func findTag(tags *kmsg.Tags, wanted uint32) (value []byte, found bool) {
	tags.Each(func(tag uint32, b []byte) {
		if tag == wanted {
			value, found = b, true
		}
	})
	return value, found
}

func hasTag(tags *kmsg.Tags, wanted uint32) bool {
	_, found := findTag(tags, wanted)
	return found
}

// millisMax is the most milliseconds that a time.Duration holds.
const millisMax = int64(math.MaxInt64 / time.Millisecond)

// windowsTag is a OnceMQ tagged field of DescribeProducers. In a request it is empty and asks for
// the producers' windows. In a response partition it holds, per producer in response order and
// big-endian: idle milliseconds i64, count u8, and per batch first sequence i32, last sequence i32,
// base offset i64.
const windowsTag = 20301

// WindowMax is the most batches that a partition keeps per producer.
const WindowMax = 5

// ProducerWindowBytes is the maximum encoded size of a ProducerWindow.
const ProducerWindowBytes = 8 + 1 + WindowMax*windowBatchBytes

const windowBatchBytes = 4 + 4 + 8

// ProducerWindow is the part of a producer's state that Kafka's DescribeProducers does not carry.
type ProducerWindow struct {
	// Idle is the log time since the producer's last batch. It may overstate the real time by up to
	// a minute.
	Idle time.Duration
	// Batches are the last stored batches, oldest first. Retries of these are deduplicated.
	Batches []WindowBatch
}

// WindowBatch is one batch of a ProducerWindow.
type WindowBatch struct {
	First, Last batch.Sequence // sequences of the first and last record
	Base        batch.Offset   // offset of the first record; -1 if all records were duplicates
}

// RequestProducerWindows makes req ask for producer windows, which only OnceMQ returns. The request
// must be sent directly to the leader: a client that shards requests across brokers, like franz-go,
// drops the tag.
func RequestProducerWindows(req *kmsg.DescribeProducersRequest) { req.UnknownTags.Set(windowsTag, nil) }

// RequestsProducerWindows reports whether req asks for producer windows.
func RequestsProducerWindows(req *kmsg.DescribeProducersRequest) bool {
	return hasTag(&req.UnknownTags, windowsTag)
}

// AppendTo appends the encoded window to dst.
func (w *ProducerWindow) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(w.Idle.Milliseconds()))
	dst = append(dst, byte(len(w.Batches)))
	for _, b := range w.Batches {
		dst = binary.BigEndian.AppendUint32(dst, uint32(b.First))
		dst = binary.BigEndian.AppendUint32(dst, uint32(b.Last))
		dst = binary.BigEndian.AppendUint64(dst, uint64(b.Base))
	}
	return dst
}

// SetProducerWindows attaches concatenated encoded windows to a response partition.
func SetProducerWindows(p *kmsg.DescribeProducersResponseTopicPartition, windows []byte) {
	p.UnknownTags.Set(windowsTag, windows)
}

var errWindows = errors.New("malformed producer windows in DescribeProducers response")

// ProducerWindows returns the windows of p.ActiveProducers, in order. It returns nil if they were
// not requested or the broker is not OnceMQ.
func ProducerWindows(p *kmsg.DescribeProducersResponseTopicPartition) ([]ProducerWindow, error) {
	if b, found := findTag(&p.UnknownTags, windowsTag); found {
		return parseWindows(b, len(p.ActiveProducers))
	}
	return nil, nil
}

func parseWindows(b []byte, producers int) ([]ProducerWindow, error) {
	r := fields.NewReader(b)
	windows := make([]ProducerWindow, producers)
	for i := range windows {
		idle := r.Natural()
		r.Require(idle <= millisMax)
		windows[i].Idle = time.Duration(idle) * time.Millisecond
		windows[i].Batches = make([]WindowBatch, r.Enum(0, WindowMax))
		for j := range windows[i].Batches {
			windows[i].Batches[j] = WindowBatch{First: batch.Sequence(r.Int32()), Last: batch.Sequence(r.Int32()), Base: batch.Offset(r.Int64())}
		}
	}

	if !r.Done() {
		return nil, errWindows
	}
	return windows, nil
}

// corruptTag is a OnceMQ tagged field of Metadata v9 and later. In a request it is empty and asks
// for the corrupt replicas. In a response partition it holds their node IDs, each a big-endian i32.
// A corrupt replica that still follows is in the ISR, so Kafka's offline replicas cannot list it.
const corruptTag = 20302

// CorruptReplicasBytes is the most that SetCorruptReplicas adds to a partition, besides 4 bytes per
// node.
const CorruptReplicasBytes = 8

// RequestCorruptReplicas makes req ask for the corrupt replicas, which only OnceMQ returns.
func RequestCorruptReplicas(req *kmsg.MetadataRequest) { req.UnknownTags.Set(corruptTag, nil) }

// RequestsCorruptReplicas reports whether req asks for the corrupt replicas.
func RequestsCorruptReplicas(req *kmsg.MetadataRequest) bool {
	return hasTag(&req.UnknownTags, corruptTag)
}

// SetCorruptReplicas attaches the nodes with a corrupt replica to a response partition.
func SetCorruptReplicas(p *kmsg.MetadataResponseTopicPartition, nodes []int32) {
	var b []byte
	for _, node := range nodes {
		b = binary.BigEndian.AppendUint32(b, uint32(node))
	}
	p.UnknownTags.Set(corruptTag, b)
}

// CorruptReplicas returns the nodes with a corrupt replica of p. The result is nil if the broker
// did not report them or the field is malformed, and otherwise not nil.
func CorruptReplicas(p *kmsg.MetadataResponseTopicPartition) []int32 {
	b, found := findTag(&p.UnknownTags, corruptTag)
	if !found || len(b)%4 != 0 {
		return nil
	}
	nodes := []int32{}
	for id := range slices.Chunk(b, 4) {
		nodes = append(nodes, int32(binary.BigEndian.Uint32(id)))
	}
	return nodes
}

// keyStatsTag is a OnceMQ tagged field of ListOffsets v6 and later, which goes to the leader and
// needs only the right to describe the topic. In a request it is empty and asks for KeyStats. In a
// response partition it holds, each a big-endian i64: keys held, effective window in milliseconds,
// duplicates, conflicts, and the four KeyTotals, which are -1 if there are none. The spelling follows,
// after its length u8, and then the unread offsets i64 unless they are 0. Readers ignore further bytes.
const keyStatsTag = 20303

const keyStatsValueBytes = 8 * 8

// KeyStatsBytes is the most that SetKeyStats adds to a partition.
const KeyStatsBytes = 8 + keyStatsValueBytes + 1 + math.MaxUint8 + 8

// KeyStats describes the idempotency keys of a partition.
type KeyStats struct {
	Held int64
	// Window is dedup.window.ms, or less after keys were evicted early.
	Window time.Duration
	// Duplicates and Conflicts count the records that the node has found as the partition's leader,
	// since the node started.
	Duplicates, Conflicts int64
	// Totals is nil if the response has none.
	Totals *KeyTotals
	// Spelling is the name of a header that recent records had instead of dedup.header, from which it
	// differs only in case. It has at most 255 bytes.
	Spelling string
	// Unread is the most offsets whose keys the partition has yet to learn. A resend of their records may
	// be stored again.
	Unread int64
}

// KeyTotals are the counts that a partition keeps in its log; see keyrules.Counts.
type KeyTotals struct{ Stored, Duplicate, Conflicting, Unchecked int64 }

// RequestKeyStats makes req ask for KeyStats, which only OnceMQ returns. The request must be sent
// directly to the leader: a client that shards requests across brokers drops the tag.
func RequestKeyStats(req *kmsg.ListOffsetsRequest) { req.UnknownTags.Set(keyStatsTag, nil) }

// RequestsKeyStats reports whether req asks for KeyStats.
func RequestsKeyStats(req *kmsg.ListOffsetsRequest) bool {
	return hasTag(&req.UnknownTags, keyStatsTag)
}

// SetKeyStats attaches s to a response partition.
func SetKeyStats(p *kmsg.ListOffsetsResponseTopicPartition, s KeyStats) {
	b := make([]byte, 0, keyStatsValueBytes+1+len(s.Spelling))
	t := cmp.Or(s.Totals, &KeyTotals{-1, -1, -1, -1})
	for _, n := range []int64{s.Held, s.Window.Milliseconds(), s.Duplicates, s.Conflicts, t.Stored, t.Duplicate, t.Conflicting, t.Unchecked} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	b = append(append(b, byte(len(s.Spelling))), s.Spelling...)
	if s.Unread > 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(s.Unread))
	}
	p.UnknownTags.Set(keyStatsTag, b)
}

// KeyStatsOf returns the KeyStats of a response partition. It returns nil if they were not
// requested or are malformed, the topic has no idempotency keys, or the broker is not OnceMQ.
func KeyStatsOf(p *kmsg.ListOffsetsResponseTopicPartition) *KeyStats {
	b, _ := findTag(&p.UnknownTags, keyStatsTag)
	r := fields.NewReader(b)
	held, window := r.Int64(), r.Natural()
	s := &KeyStats{Held: held, Window: time.Duration(window) * time.Millisecond, Duplicates: r.Int64(), Conflicts: r.Int64()}
	if totals := (KeyTotals{r.Int64(), r.Int64(), r.Int64(), r.Int64()}); totals.Stored >= 0 {
		s.Totals = &totals
	}
	s.Spelling = string(r.Span(int(r.Uint8())))
	if !r.Ok() || window > millisMax {
		return nil
	}

	s.Unread = r.Natural() // 0 if it is absent
	return s
}

// keySourceTag is a OnceMQ tagged field with which a client that may only write to a topic makes
// sure that its idempotency keys count, and learns which records were duplicates.
//
//	Metadata request             one byte; 1 makes the node confirm its metadata first
//	Metadata response topic      the topic's KeySource
//	Produce request              the KeySource that the partitions must have; empty: any
//	Produce response partition   present if all records were duplicates; see Originals
//
// A KeySource is encoded as By, ignoreCaseSuffix if that applies, a zero byte and Header. A
// response has the field only if its request does.
const keySourceTag = 20304

const ignoreCaseSuffix = ",ignore-case"

// KeySourceBytes is the most that SetKeySource adds to a topic.
const KeySourceBytes = 288

// KeySource says where a topic finds the idempotency key of a record.
type KeySource struct {
	By     string // dedup.by
	Header string // dedup.header; it matters only if By is "header"
	// IgnoreCase is dedup.header.match=ignore-case, and matters only if Header does.
	IgnoreCase bool
	// Unmixed, in a Produce request of an HTTP session, makes the response true for each record. The
	// partition rejects a batch that has both new records and duplicates with INVALID_RECORD, and names
	// the duplicates. A rejection for conflicts names all of them, if the caller may read the topic.
	Unmixed bool
	// Outcomes, in a Produce request, asks for the Outcomes of each batch.
	Outcomes bool
	// Isolates, in a Produce request with Outcomes, means that the client fails a rejected conflict
	// without the rest of its batch; see isolationTag. A broker may ignore it.
	Isolates bool
}

// unmixedTag is an empty OnceMQ tagged field of a Produce request that sets KeySource.Unmixed.
const unmixedTag = 20306

func (s KeySource) encode() []byte {
	if s.By == "" {
		return nil
	}
	if s.IgnoreCase {
		s.By += ignoreCaseSuffix
	}
	return []byte(s.By + "\x00" + s.Header)
}

func parseKeySource(b []byte) KeySource {
	by, header, _ := bytes.Cut(b, []byte{0})
	by, ignoreCase := bytes.CutSuffix(by, []byte(ignoreCaseSuffix))
	return KeySource{By: string(by), Header: string(header), IgnoreCase: ignoreCase}
}

// RequestKeySources makes req ask for the KeySource of each topic. With confirmed, the topics that
// it names reflect every earlier change, or else have the error LEADER_NOT_AVAILABLE.
func RequestKeySources(req *kmsg.MetadataRequest, confirmed bool) {
	value := []byte{0}
	if confirmed {
		value[0] = 1
	}
	req.UnknownTags.Set(keySourceTag, value)
}

// RequestsKeySources is the inverse of RequestKeySources.
func RequestsKeySources(req *kmsg.MetadataRequest) (wants, confirmed bool) {
	value, wants := findTag(&req.UnknownTags, keySourceTag)
	return wants, len(value) > 0 && value[0] == 1
}

// SetKeySource attaches s to a response topic.
func SetKeySource(t *kmsg.MetadataResponseTopic, s KeySource) {
	t.UnknownTags.Set(keySourceTag, s.encode())
}

// KeySourceOf returns the KeySource of a response topic, which is zero if it has none.
func KeySourceOf(t *kmsg.MetadataResponseTopic) KeySource {
	value, _ := findTag(&t.UnknownTags, keySourceTag)
	return parseKeySource(value)
}

// RequireKeySource makes req ask which batches are duplicates. Unless s is zero, a partition with
// another KeySource rejects a new batch with NOT_LEADER_OR_FOLLOWER, as for any stale metadata.
func RequireKeySource(req *kmsg.ProduceRequest, s KeySource) {
	req.UnknownTags.Set(keySourceTag, s.encode())
	if s.Unmixed {
		req.UnknownTags.Set(unmixedTag, nil)
	}
	if s.Outcomes {
		req.UnknownTags.Set(outcomesTag, nil)
	}
}

// IsDuplicate reports whether a batch was acknowledged but not stored, because its idempotency keys
// already were. The request must have passed through RequireKeySource.
func IsDuplicate(p *kmsg.ProduceResponseTopicPartition) bool {
	return hasTag(&p.UnknownTags, keySourceTag)
}

// Original is the record of which another one is a duplicate.
type Original struct {
	// Partition is an index, or SamePartition.
	Partition int32
	Offset    batch.Offset
	// Conflict means that the two differ in record key or value.
	Conflict bool
}

// SamePartition stands for the partition to which the duplicate was sent.
const SamePartition int32 = -1

// originalBytes is the size of an Original in keySourceTag: big-endian partition i32, offset i64,
// conflict u8.
const originalBytes = 4 + 8 + 1

// Originals returns each record's original. A response has them for a batch of duplicates with
// KeySource.Unmixed, unless that is a retry.
func Originals(p *kmsg.ProduceResponseTopicPartition) (originals []Original) {
	for b, _ := findTag(&p.UnknownTags, keySourceTag); len(b) >= originalBytes; b = b[originalBytes:] {
		originals = append(originals, Original{int32(binary.BigEndian.Uint32(b)), batch.Offset(binary.BigEndian.Uint64(b[4:])), b[12] != 0})
	}
	return originals
}

// appendDuplicateTag appends the keySourceTag of a response partition.
func appendDuplicateTag(dst []byte, originals []Original) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, keySourceTag), uint64(originalBytes*len(originals)))
	for _, o := range originals {
		dst = kbin.AppendBool(kbin.AppendInt64(kbin.AppendInt32(dst, o.Partition), int64(o.Offset)), o.Conflict)
	}
	return dst
}

// keySource reads the tagged fields of a Produce request. s is nil if keySourceTag is absent.
func (r *reader) keySource() (s *KeySource, known KnownConflicts) {
	var unmixed, outcomes, isolates bool
	for n := r.uvarint(); n > 0 && !r.bad; n-- {
		tag := r.uvarint()
		value := r.span(int(r.uvarint()))
		if tag == keySourceTag && s == nil {
			s = new(parseKeySource(value[:min(len(value), KeySourceBytes)]))
		}
		if tag == isolationTag {
			isolates = true
			known = value
		}
		unmixed = unmixed || tag == unmixedTag
		outcomes = outcomes || tag == outcomesTag
	}
	if s != nil {
		s.Unmixed = unmixed
		s.Outcomes = outcomes
		s.Isolates = outcomes && isolates
	}
	return s, known
}

// producerRangeTag is a OnceMQ tagged field of DescribeProducers. In a request it holds a
// ProducerRange as two big-endian u32. In a response partition it holds the number of all its
// producers as one.
const producerRangeTag = 20305

// ProducerCountBytes is the most that SetProducerCount adds to a response partition.
const ProducerCountBytes = 8

// ProducerRange selects a part of each partition's producers, in the order of their IDs. With a
// Limit of 0 the leader only estimates their number, which costs it next to nothing.
type ProducerRange struct{ Skip, Limit uint32 }

// Bounds returns the selected indexes [from, to) of n producers.
func (r ProducerRange) Bounds(n int) (from, to int) {
	from = min(int(r.Skip), n)
	return from, min(from+int(r.Limit), n)
}

// RequestProducerRange makes req ask for a range. Like RequestProducerWindows, it needs a request
// that is sent directly to the leader.
func RequestProducerRange(req *kmsg.DescribeProducersRequest, r ProducerRange) {
	req.UnknownTags.Set(producerRangeTag, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, r.Skip), r.Limit))
}

// RequestedProducerRange returns the range that req asks for, or nil if it has no well-formed one.
func RequestedProducerRange(req *kmsg.DescribeProducersRequest) *ProducerRange {
	if b, _ := findTag(&req.UnknownTags, producerRangeTag); len(b) == 8 {
		return &ProducerRange{binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:])}
	}
	return nil
}

// SetProducerCount marks a response partition as a range of n producers.
func SetProducerCount(p *kmsg.DescribeProducersResponseTopicPartition, n int) {
	p.UnknownTags.Set(producerRangeTag, binary.BigEndian.AppendUint32(nil, uint32(n)))
}

// ProducerCount returns the number of a partition's producers, and whether p is a range of them. A
// broker that does not know ranges returns all producers.
func ProducerCount(p *kmsg.DescribeProducersResponseTopicPartition) (n int, ranged bool) {
	if b, _ := findTag(&p.UnknownTags, producerRangeTag); len(b) == 4 {
		return int(binary.BigEndian.Uint32(b)), true
	}
	return len(p.ActiveProducers), false
}

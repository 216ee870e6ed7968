package wire

import (
	"cmp"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kbin"
)

// FetchResult is one partition of a Fetch response, without its records.
type FetchResult struct {
	Index int32
	Code  int16 // Kafka's error code; 0 is success
	// HighWatermark is the first offset that consumers may not read yet, or -1 with most errors.
	// LastStableOffset is the same for read_committed consumers.
	HighWatermark, LastStableOffset int64
	// LogStartOffset is the first readable offset (v5+).
	LogStartOffset int64
	// Leader is the current leader, set if the client's is out of date (v16+, KIP-951).
	Leader CurrentLeader
	// PreferredReplica is the node that the client should read from instead; 0 is encoded as -1, none
	// (v11+, KIP-392).
	PreferredReplica int32
	// Diverging is where the log diverges from what the client has read, or nil (v12+, sent without
	// an error code).
	Diverging *EpochEnd
	// Aborted lists the transactions whose records a read_committed consumer must skip.
	Aborted []AbortedTransaction
}

// AbortedTransaction tells a consumer to skip a producer's batches from an offset to its next abort
// marker.
type AbortedTransaction struct{ ProducerID, FirstOffset int64 }

// AbortedTransactionBytes is an upper bound on the encoded size of an AbortedTransaction.
const AbortedTransactionBytes = 17

// EpochEnd is the end offset of a leader epoch.
type EpochEnd struct {
	Epoch  int32
	Offset int64
}

// FetchEncoder appends the body of a Fetch response, v4 to v17, to Dst. The caller appends each
// partition's records directly, so they are copied only once.
//
// Call Begin; then Topic, its partitions and EndTopic for each topic; then End. For a partition,
// call BeginPartition, append the records to Dst and call EndPartition, or call SplicedPartition if
// the records are sent separately.
type FetchEncoder struct {
	Dst     []byte
	Version int16

	header   int // start of the current partition in Dst
	records  int // start of its records
	expected int // expected size of its records
	spliced  int // total size of the records that are not in Dst
}

// fetchDivergingTag is the tag of FetchResult.Diverging, which all flexible versions have
// (KIP-595).
const fetchDivergingTag = 0

// Begin appends the error code and session ID (both v7+) and the topic count. Session ID 0 means no
// fetch session (KIP-227).
func (e *FetchEncoder) Begin(code int16, session int32, topics int) {
	dst := append(e.Dst, 0, 0, 0, 0) // throttle time
	if e.Version >= 7 {
		dst = binary.BigEndian.AppendUint16(dst, uint16(code))
		dst = binary.BigEndian.AppendUint32(dst, uint32(session))
	}
	e.Dst = appendArrayLength(dst, topics, e.flexible())
}

// Topic appends a topic's name (its ID in v13+) and partition count.
func (e *FetchEncoder) Topic(name string, id [16]byte, partitions int) {
	if e.Version >= 13 {
		e.Dst = append(e.Dst, id[:]...)
	} else {
		e.Dst = appendString(e.Dst, name, e.flexible())
	}
	e.Dst = appendArrayLength(e.Dst, partitions, e.flexible())
}

// BeginPartition reserves space for a partition header. recordBytes is the expected size of the
// records; if it is close enough and none is aborted, EndPartition does not have to move them.
func (e *FetchEncoder) BeginPartition(recordBytes int) {
	e.header, e.expected = len(e.Dst), recordBytes
	e.Dst = e.appendHeader(e.Dst, FetchResult{}, recordBytes)
	e.records = len(e.Dst)
}

// EndPartition writes the partition header before the records appended since BeginPartition.
func (e *FetchEncoder) EndPartition(r FetchResult) {
	recordBytes := len(e.Dst) - e.records
	// The compact length may need more or fewer bytes than were reserved.
	if move := e.lengthSize(recordBytes) - e.lengthSize(e.expected) + e.abortedSize(len(r.Aborted)); move != 0 {
		e.Dst = append(e.Dst, make([]byte, max(move, 0))...)
		copy(e.Dst[e.records+move:], e.Dst[e.records:e.records+recordBytes])
		e.Dst = e.Dst[:e.records+move+recordBytes]
	}
	e.appendHeader(e.Dst[:e.header], r, recordBytes)
	e.appendTags(r)
}

// SplicedPartition appends a partition without its records, and returns the position in Dst at
// which the caller must send them.
func (e *FetchEncoder) SplicedPartition(r FetchResult, recordBytes int) (at int) {
	e.Dst = e.appendHeader(e.Dst, r, recordBytes)
	at = len(e.Dst)
	e.spliced += recordBytes
	e.appendTags(r)
	return at
}

// appendTags appends the partition's tagged fields, which follow its records.
func (e *FetchEncoder) appendTags(r FetchResult) {
	if e.flexible() && r.Diverging != nil {
		const size = 4 + 8 + 1
		e.Dst = append(e.Dst, 1, fetchDivergingTag, size)
		e.Dst = binary.BigEndian.AppendUint32(e.Dst, uint32(r.Diverging.Epoch))
		e.Dst = binary.BigEndian.AppendUint64(e.Dst, uint64(r.Diverging.Offset))
		e.Dst = append(e.Dst, 0)
		return
	}
	if e.Version >= fetchLeaderVersionMin && r.Leader != (CurrentLeader{}) {
		e.Dst = appendLeaderTag(e.Dst, fetchLeaderTag, r.Leader)
		return
	}
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// appendHeader appends the partition's fields that precede its records.
func (e *FetchEncoder) appendHeader(dst []byte, r FetchResult, recordBytes int) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.Index))
	dst = binary.BigEndian.AppendUint16(dst, uint16(r.Code))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.HighWatermark))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.LastStableOffset))
	if e.Version >= 5 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.LogStartOffset))
	}
	dst = appendArrayLength(dst, len(r.Aborted), e.flexible())
	for _, t := range r.Aborted {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.ProducerID))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.FirstOffset))
		dst = appendNoTags(dst, e.flexible())
	}
	if e.Version >= 11 {
		dst = binary.BigEndian.AppendUint32(dst, uint32(cmp.Or(r.PreferredReplica, -1)))
	}
	return appendArrayLength(dst, recordBytes, e.flexible())
}

// abortedSize returns by how much a list of n aborted transactions is larger than an empty one.
func (e *FetchEncoder) abortedSize(n int) int {
	if !e.flexible() {
		return n * (AbortedTransactionBytes - 1) // no tagged fields
	}
	return n*AbortedTransactionBytes + e.lengthSize(n) - e.lengthSize(0)
}

// lengthSize returns the size of the length field for n record bytes or array elements.
func (e *FetchEncoder) lengthSize(n int) int {
	if !e.flexible() {
		return 4
	}
	return kbin.UvarintLen(uint32(n) + 1)
}

// EndTopic ends a topic.
func (e *FetchEncoder) EndTopic() {
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// End ends the response. endpoints lists each leader named in the response once (v16+, KIP-951).
func (e *FetchEncoder) End(endpoints []Endpoint) {
	if e.Version >= fetchLeaderVersionMin && len(endpoints) > 0 {
		e.Dst = appendEndpointsTag(e.Dst, endpoints)
		return
	}
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// EndFrame is EndResponse for a frame that starts at Dst[0]. The length includes spliced records.
// It returns Dst.
func (e *FetchEncoder) EndFrame() []byte {
	binary.BigEndian.PutUint32(e.Dst, uint32(len(e.Dst)-LengthSize+e.spliced))
	return e.Dst
}

func (e *FetchEncoder) flexible() bool {
	return KeyFetch.Flexible(e.Version)
}

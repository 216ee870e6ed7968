package wire

import "encoding/binary"

// FetchResult is what a Fetch response says of one partition, beside its records.
type FetchResult struct {
	Index int32
	Code  int16 // Kafka's error code; 0 is success
	// HighWatermark is the first offset that may not be read yet; it is the last stable offset as well, because
	// there are no transactions. -1 with most errors.
	HighWatermark int64
	// LogStartOffset is the first offset that may be read (written from version 5 on).
	LogStartOffset int64
	// Leader is where the partition is led, when that is news to the client (written from version 16 on, KIP-951).
	Leader CurrentLeader
	// Diverging is where the log has parted from what the client has read; nil: nowhere (written from version 12 on, without an
	// error).
	Diverging *EpochEnd
}

// EpochEnd is the end of the records of a leader epoch.
type EpochEnd struct {
	Epoch  int32
	Offset int64
}

// FetchEncoder appends the body of a Fetch response, version 4 to 17, to Dst, and lets the caller append the record
// bytes of each partition in their place, so that they are copied only once. Begin; for each topic Topic, its
// partitions and EndTopic; End. A partition is BeginPartition, then the records appended to Dst, then EndPartition;
// or it is SplicedPartition, when its records never are in Dst.
type FetchEncoder struct {
	Dst     []byte
	Version int16

	head     int // where the partition begun last begins
	records  int // where its records begin
	expected int // how many bytes of them the caller expects
	spliced  int // bytes of records that are not in Dst
}

// fetchDivergingTag is the tag of FetchResult.Diverging, which all flexible versions have (KIP-595).
const fetchDivergingTag = 0

// Begin appends the error code and the session id (both from version 7 on) and the number of topics. Session id 0
// tells the client that there is no fetch session (KIP-227).
func (e *FetchEncoder) Begin(code int16, session int32, topics int) {
	dst := append(e.Dst, 0, 0, 0, 0) // throttle time
	if e.Version >= 7 {
		dst = binary.BigEndian.AppendUint16(dst, uint16(code))
		dst = binary.BigEndian.AppendUint32(dst, uint32(session))
	}
	e.Dst = appendArrayLength(dst, topics, e.flexible())
}

// Topic appends the head of a topic: its name below version 13, its id from there on, and the number of partitions.
func (e *FetchEncoder) Topic(name string, id [16]byte, partitions int) {
	if e.Version >= 13 {
		e.Dst = append(e.Dst, id[:]...)
	} else {
		e.Dst = appendString(e.Dst, name, e.flexible())
	}
	e.Dst = appendArrayLength(e.Dst, partitions, e.flexible())
}

// BeginPartition makes room for the head of a partition. recordBytes is how many bytes of records the caller
// expects to append: when it is right, or close, EndPartition moves nothing.
func (e *FetchEncoder) BeginPartition(recordBytes int) {
	e.head, e.expected = len(e.Dst), recordBytes
	e.Dst = e.appendHead(e.Dst, FetchResult{}, recordBytes)
	e.records = len(e.Dst)
}

// EndPartition writes the head of the partition in front of the records appended since BeginPartition.
func (e *FetchEncoder) EndPartition(r FetchResult) {
	recordBytes := len(e.Dst) - e.records
	// The compact length in the head may come out shorter or longer than the room that was made for it.
	if move := e.lengthSize(recordBytes) - e.lengthSize(e.expected); move != 0 {
		e.Dst = append(e.Dst, make([]byte, max(move, 0))...)
		copy(e.Dst[e.records+move:], e.Dst[e.records:e.records+recordBytes])
		e.Dst = e.Dst[:e.records+move+recordBytes]
	}
	e.appendHead(e.Dst[:e.head], r, recordBytes)
	e.appendTags(r)
}

// SplicedPartition appends a partition without its records, and returns in front of which byte of Dst the caller must send them.
func (e *FetchEncoder) SplicedPartition(r FetchResult, recordBytes int) (at int) {
	e.Dst = e.appendHead(e.Dst, r, recordBytes)
	at = len(e.Dst)
	e.spliced += recordBytes
	e.appendTags(r)
	return at
}

// appendTags appends all of a partition that comes behind its records.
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

// appendHead appends all of a partition that comes before its records.
func (e *FetchEncoder) appendHead(dst []byte, r FetchResult, recordBytes int) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.Index))
	dst = binary.BigEndian.AppendUint16(dst, uint16(r.Code))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.HighWatermark))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.HighWatermark)) // last stable offset
	if e.Version >= 5 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.LogStartOffset))
	}
	dst = appendArrayLength(dst, 0, e.flexible()) // aborted transactions
	if e.Version >= 11 {
		dst = append(dst, 0xff, 0xff, 0xff, 0xff) // preferred read replica: none
	}
	return appendArrayLength(dst, recordBytes, e.flexible())
}

// lengthSize is the size of the field that counts n record bytes.
func (e *FetchEncoder) lengthSize(n int) int {
	if !e.flexible() {
		return 4
	}
	return uvarintSize(uint32(n) + 1)
}

// EndTopic ends a topic.
func (e *FetchEncoder) EndTopic() {
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// End ends the response. endpoints are where the leaders that it names can be reached, each once (written from version 16
// on, KIP-951).
func (e *FetchEncoder) End(endpoints []Endpoint) {
	if e.Version >= fetchLeaderVersionMin && len(endpoints) > 0 {
		e.Dst = appendEndpointsTag(e.Dst, endpoints)
		return
	}
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// EndFrame is EndResponse of the frame that Dst is, with the records counted that are not in it. It returns Dst.
func (e *FetchEncoder) EndFrame() []byte {
	binary.BigEndian.PutUint32(e.Dst, uint32(len(e.Dst)-LengthSize+e.spliced))
	return e.Dst
}

func (e *FetchEncoder) flexible() bool {
	return KeyFetch.Flexible(e.Version)
}

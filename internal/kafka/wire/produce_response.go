package wire

import (
	"cmp"
	"encoding/binary"
)

// ProduceResult is one partition of a Produce response.
type ProduceResult struct {
	Index int32
	Code  int16 // Kafka's error code; 0 is success
	// BaseOffset is the offset of the batch's first record, or -1 on error.
	BaseOffset int64
	// AppendTime is the log append time in Unix milliseconds; 0 is encoded as -1, none (v2+).
	AppendTime int64
	// LogStartOffset is -1 if unknown (v5+).
	LogStartOffset int64
	// Message is the error message; empty is encoded as null (v8+, KIP-467).
	Message string
	// Leader is the current leader, set if the client's is out of date (v10+, KIP-951).
	Leader CurrentLeader
	// RecordErrors names the records for which the whole batch was rejected (v8+, KIP-467).
	RecordErrors RecordErrors
	// Duplicate is what IsDuplicate returns (v9+).
	Duplicate bool
	// Originals is what the function Originals returns, if Duplicate is set.
	Originals []Original
	// Outcomes is what OutcomesOf returns (v9+).
	Outcomes Outcomes
	// RejectsConflicts is what the function RejectsConflicts returns (v9+).
	RejectsConflicts bool
}

// RecordErrors are the invalid records of a batch, counted from 0, which all get one message.
type RecordErrors struct {
	Indexes []int32
	Message string
	// First, unless it is empty, is the message of the first record. It may be too long to repeat.
	First string
}

// ProduceEncoder appends the body of a Produce response, v0 to v13, to Dst. Call Begin; then Topic,
// Partition for each partition, and EndTopic for each topic; then End. It allocates only to grow
// Dst.
type ProduceEncoder struct {
	Dst     []byte
	Version int16
	// ThrottleMillis is the throttle time that End appends (v1+, KIP-219).
	ThrottleMillis int32
}

// Begin appends the number of topics.
func (e *ProduceEncoder) Begin(topics int) {
	e.Dst = appendArrayLength(e.Dst, topics, e.flexible())
}

// Topic appends a topic's name (its ID in v13+) and partition count.
func (e *ProduceEncoder) Topic(name string, id [16]byte, partitions int) {
	if e.Version >= 13 {
		e.Dst = append(e.Dst, id[:]...)
	} else {
		e.Dst = appendString(e.Dst, name, e.flexible())
	}
	e.Dst = appendArrayLength(e.Dst, partitions, e.flexible())
}

// Partition appends one partition of the topic.
func (e *ProduceEncoder) Partition(r ProduceResult) {
	dst := binary.BigEndian.AppendUint32(e.Dst, uint32(r.Index))
	dst = binary.BigEndian.AppendUint16(dst, uint16(r.Code))
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.BaseOffset))
	if e.Version >= 2 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(cmp.Or(r.AppendTime, -1)))
	}
	if e.Version >= 5 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.LogStartOffset))
	}
	if e.Version >= 8 {
		dst = appendArrayLength(dst, len(r.RecordErrors.Indexes), e.flexible())
		message := cmp.Or(r.RecordErrors.First, r.RecordErrors.Message)
		for _, index := range r.RecordErrors.Indexes {
			dst = binary.BigEndian.AppendUint32(dst, uint32(index))
			dst = appendNoTags(appendMessage(dst, message, e.flexible()), e.flexible())
			message = r.RecordErrors.Message
		}
		dst = appendMessage(dst, r.Message, e.flexible())
	}
	if e.Version >= produceLeaderVersionMin && r.Leader != (CurrentLeader{}) {
		e.Dst = appendLeaderTag(dst, produceLeaderTag, r.Leader)
		return
	}
	if e.flexible() {
		dst = appendKeyTags(dst, &r)
	}
	e.Dst = dst
}

// appendKeyTags appends the tagged fields of a partition without a leader hint.
func appendKeyTags(dst []byte, r *ProduceResult) []byte {
	count := len(dst)
	dst = append(dst, 0)

	if r.Duplicate {
		dst[count]++
		dst = appendDuplicateTag(dst, r.Originals)
	}
	if r.Outcomes != nil {
		dst[count]++
		dst = appendTag(dst, outcomesTag, r.Outcomes)
	}
	if r.RejectsConflicts {
		dst[count]++
		dst = appendTag(dst, isolationTag, nil)
	}
	return dst
}

// EndTopic ends a topic.
func (e *ProduceEncoder) EndTopic() {
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

// End ends the response. endpoints lists each leader named in the response once (v10+, KIP-951).
func (e *ProduceEncoder) End(endpoints []Endpoint) {
	if e.Version >= 1 {
		e.Dst = binary.BigEndian.AppendUint32(e.Dst, uint32(e.ThrottleMillis))
	}
	if e.Version >= produceLeaderVersionMin && len(endpoints) > 0 {
		e.Dst = appendEndpointsTag(e.Dst, endpoints)
		return
	}
	e.Dst = appendNoTags(e.Dst, e.flexible())
}

func (e *ProduceEncoder) flexible() bool {
	return KeyProduce.Flexible(e.Version)
}

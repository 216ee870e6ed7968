package wire

import "fmt"

// Minimum encoded sizes of array elements. A topic is an empty name or an ID, and a count; a
// partition is an index and a length.
const (
	topicBytesMin     = 2
	partitionBytesMin = 5
)

// ProduceEntriesMax limits the total topics and partitions in one Produce request. An entry can be
// six bytes on the wire but costs the broker many times that, so the 100 MiB frame limit is not
// enough. The limit admits 100,000 partitions of 30,000 topics.
const ProduceEntriesMax = 1 << 17

// ProduceNameBytesMax limits the total size of topic names in one Produce request. The response
// repeats them and the broker holds unknown ones until then, so a 100 MiB frame of names would cost
// three times as much again.
const ProduceNameBytesMax = 4 << 20

// ProduceRequest is a Produce request, v0 to v13, parsed in place. It aliases the frame.
type ProduceRequest struct {
	Version int16
	// TransactionalID is nil when null.
	TransactionalID []byte
	Acks            int16
	TimeoutMillis   int32
	// Topics and Partitions count the entries of the request; together they are at most
	// ProduceEntriesMax.
	Topics, Partitions int
	// KeySource is the argument of RequireKeySource, or nil. It does not alias the frame.
	KeySource *KeySource
	// KnownConflicts matters only with KeySource.Isolates.
	KnownConflicts KnownConflicts

	topics reader // positioned at the first topic
}

// ProduceTopic is one topic of a Produce request.
type ProduceTopic struct {
	Name []byte   // aliases the frame; nil in v13+
	ID   [16]byte // v13+
}

// ProducePartition is one partition of a Produce request.
type ProducePartition struct {
	Index   int32
	Records []byte // aliases the frame; nil if null
}

// ParseProduce parses body in place and validates its whole structure, so that a truncated request
// is rejected before any part of it is executed. It does not examine the record batches.
func ParseProduce(version int16, body []byte) (ProduceRequest, error) {
	req := ProduceRequest{Version: version}
	flexible := KeyProduce.Flexible(version)
	r := reader{src: body}
	if version >= 3 {
		req.TransactionalID = r.nullableString(flexible)
	}
	req.Acks = r.int16()
	req.TimeoutMillis = r.int32()
	req.Topics = r.arrayLength(flexible, topicBytesMin)
	req.topics = r
	names := 0
	cursor := req.Cursor()
	for {
		topic, ok := cursor.NextTopic()
		if !ok {
			break
		}
		if names += len(topic.Name); names > ProduceNameBytesMax {
			return ProduceRequest{}, fmt.Errorf("parse Produce v%d: more than %d bytes of topic names in one request", version, ProduceNameBytesMax)
		}
		req.Partitions += cursor.partitions
		if req.Topics+req.Partitions > ProduceEntriesMax {
			return ProduceRequest{}, fmt.Errorf("parse Produce v%d: more than %d topics and partitions in one request", version, ProduceEntriesMax)
		}
		for ok := true; ok; {
			_, ok = cursor.NextPartition()
		}
	}
	if flexible {
		req.KeySource, req.KnownConflicts = cursor.r.keySource()
	}
	if cursor.r.bad {
		return ProduceRequest{}, fmt.Errorf("parse Produce v%d: body of %d bytes is truncated or has an invalid length", version, len(body))
	}
	if n := len(cursor.r.src); n > 0 {
		return ProduceRequest{}, fmt.Errorf("parse Produce v%d: %d bytes follow the end of the request", version, n)
	}
	return req, nil
}

// ProduceCursor iterates over a Produce request. After each NextTopic, call NextPartition until it
// returns false.
type ProduceCursor struct {
	r          reader
	version    int16
	flexible   bool
	topics     int // remaining
	partitions int // remaining in the current topic
}

// Cursor returns a cursor positioned before the first topic.
func (req *ProduceRequest) Cursor() ProduceCursor {
	return ProduceCursor{
		r:        req.topics,
		version:  req.Version,
		flexible: KeyProduce.Flexible(req.Version),
		topics:   req.Topics,
	}
}

// NextTopic advances to the next topic. All partitions of the previous one must have been read.
func (c *ProduceCursor) NextTopic() (topic ProduceTopic, ok bool) {
	if c.topics == 0 || c.r.bad {
		return ProduceTopic{}, false
	}
	c.topics--
	if c.version >= 13 {
		topic.ID = c.r.uuid()
	} else {
		topic.Name = c.r.string(c.flexible)
	}
	c.partitions = c.r.arrayLength(c.flexible, partitionBytesMin)
	if c.partitions == 0 {
		c.r.skipTags(c.flexible)
	}
	return topic, !c.r.bad
}

// NextPartition returns the next partition of the current topic.
func (c *ProduceCursor) NextPartition() (p ProducePartition, ok bool) {
	if c.partitions == 0 || c.r.bad {
		return ProducePartition{}, false
	}
	c.partitions--
	p.Index = c.r.int32()
	p.Records = c.r.nullableBytes(c.flexible)
	c.r.skipTags(c.flexible)
	if c.partitions == 0 {
		c.r.skipTags(c.flexible)
	}
	return p, !c.r.bad
}

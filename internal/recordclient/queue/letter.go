package queue

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The headers that the broker adds to a dead letter; see docs/design/formats.md.
const (
	letterPrefix   = "__dlq.errors."
	headerOmitted  = "oncemq.omitted"
	originalPrefix = "oncemq.original."
)

// The headers that a retried record gets. The first is the ID of its dead letter, and the others say
// where the record was before its first failure.
const (
	headerID        = "oncemq.retry.id"
	headerTopic     = "oncemq.retry.topic"
	headerPartition = "oncemq.retry.partition"
	headerOffset    = "oncemq.retry.offset"
)

// OriginOf returns the topic to which a retried record was first produced. keys are those of the topic
// that the record is in, and retried is false unless that is a retry topic.
func OriginOf(r *kgo.Record, keys wire.KeySource) (topic string, retried bool) {
	if keys.Header != headerID {
		return "", false
	}
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == headerTopic {
			return string(h.Value), topicName.Match(h.Value)
		}
	}
	return "", false
}

const (
	// shownBytesMax limits each text of a Letter.
	shownBytesMax = 256
	// addedHeadersMax is more than the broker adds to a dead letter.
	addedHeadersMax = 32
	// offsetMax is the highest offset of a Position.
	offsetMax = 1<<62 - 1
)

// Position is the place of a dead letter in its topic. Its text is PARTITION:OFFSET.
type Position struct {
	Partition int32
	Offset    int64
}

// ParsePosition parses PARTITION:OFFSET. The error wraps ErrInvalid.
func ParsePosition(text string) (Position, error) {
	first, second, _ := strings.Cut(text, ":")
	partition, partitionErr := strconv.ParseUint(first, 10, 31)
	offset, offsetErr := strconv.ParseUint(second, 10, 62)
	if partitionErr != nil || offsetErr != nil {
		return Position{}, errorOf(ErrInvalid, "invalid position %.100q: must be PARTITION:OFFSET in the dead-letter topic, such as 0:17", text)
	}
	return Position{Partition: int32(partition), Offset: int64(offset)}, nil
}

func (p Position) String() string { return fmt.Sprintf("%d:%d", p.Partition, p.Offset) }

// Status says whether a dead letter has been retried, or can be.
type Status string

// The values of Status. A Letter with any but the first two has a Problem.
const (
	Failed    Status = "failed"
	Retried   Status = "retried"
	Uncertain Status = "uncertain"
	NoRecord  Status = "no_record"
	TooLarge  Status = "too_large"
	// OtherTopic means that the record is from a topic that the group is not known to read.
	OtherTopic Status = "other_topic"
	// NotFound means that the position has no dead letter of the group.
	NotFound Status = "not_found"
)

// Letter describes a dead letter.
type Letter struct {
	// Position is the dead letter's PARTITION:OFFSET in the dead-letter topic.
	Position string `json:"position"`
	// Status is "failed" until the record is "retried". It cannot be retried with "no_record",
	// "too_large" or "not_found". It needs force with "uncertain", and its position or topic with
	// "other_topic".
	Status  Status `json:"status"`
	Sent    bool   `json:"sent"`              // true if this run has retried it
	Problem string `json:"problem,omitempty"` // why it cannot be retried

	// Topic is where the record was before its first failure. It is empty with "not_found".
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"` // the record's partition in that topic
	Offset    int64  `json:"offset"`    // the record's offset in that partition
	// Key is the record key. It is absent if that is empty or has more than 256 bytes.
	Key recordjson.Bytes `json:"key,omitempty"`
	// IdempotencyKey is the value of the record's header idempotency-key, likewise.
	IdempotencyKey recordjson.Bytes `json:"idempotency_key,omitempty"`

	// Reason is "rejected" by a worker, or "exhausted" after the last attempt.
	Reason      string `json:"reason"`
	Attempts    int    `json:"attempts"`     // the deliveries since it was produced or last retried
	FailedAgain bool   `json:"failed_again"` // true if it is a retry that has failed
	Time        int64  `json:"ts"`           // when the dead letter was written, in Unix milliseconds

	id letterID
}

// letterID is a hash of the ID that the broker gives a dead letter. That ID is better than the
// position: two copies of a dead letter share it, and no restore gives it to another one.
type letterID [16]byte

func hashID(id []byte) letterID {
	sum := sha256.Sum256(id)
	return letterID(sum[:16])
}

type header struct{ name, value []byte }

// lastValue returns the value of the last header with a name, or "".
func lastValue(headers []header, name string) string {
	for _, h := range slices.Backward(headers) {
		if string(h.name) == name {
			return string(h.value)
		}
	}
	return ""
}

// parseLetter describes a record of the dead-letter topic. For a dead letter of the group it also
// returns the headers for the retry, which share memory with r. A record can have millions of headers,
// so they are never collected.
func parseLetter(group string, partition int32, r *record.Record) (Letter, iter.Seq2[[]byte, []byte]) {
	letter := Letter{Position: Position{partition, int64(r.Offset)}.String(), Status: NotFound, Time: r.Timestamp}
	count, added := addedHeaders(r)
	switch owner := lastValue(added, letterPrefix+"group"); {
	case added == nil:
		letter.Problem = "the record is not a dead letter"
		return letter, nil
	case owner != group:
		letter.Problem = fmt.Sprintf("the dead letter belongs to the group %.*q", shownBytesMax, owner)
		return letter, nil
	}

	letter.Status = Failed
	if reason := omission(added, r.Key == nil && r.Value == nil && count == 0); reason != "" {
		letter.Status = NoRecord
		letter.Problem = "the dead letter has no copy of its record: " + reason
	}

	own := ownHeaders(r, count, added)
	origin := []header{
		{[]byte(headerTopic), []byte(lastValue(added, letterPrefix+"topic"))},
		{[]byte(headerPartition), []byte(lastValue(added, letterPrefix+"partition"))},
		{[]byte(headerOffset), []byte(lastValue(added, letterPrefix+"offset"))},
	}
	letter.FailedAgain = lastValue(origin, headerTopic) == RetryTopic(group)
	if letter.FailedAgain {
		replaceValues(origin, own)
	}
	letter.describe(r, own, added)
	letter.locate(lastValue(origin, headerTopic), lastValue(origin, headerPartition), lastValue(origin, headerOffset))

	id := added[len(added)-1].value
	letter.id = hashID(id)
	return letter, withHeaders(own, append(origin, header{[]byte(headerID), id})...)
}

// replaceValues gives headers the values that others have under their names.
func replaceValues(headers []header, others iter.Seq2[[]byte, []byte]) {
	for name, value := range others {
		if i := indexOf(headers, name); i >= 0 {
			headers[i].value = value
		}
	}
}

// withHeaders yields headers without those that have a name in last, and then last.
func withHeaders(headers iter.Seq2[[]byte, []byte], last ...header) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for name, value := range headers {
			if indexOf(last, name) < 0 && !yield(name, value) {
				return
			}
		}
		for _, h := range last {
			if !yield(h.name, h.value) {
				return
			}
		}
	}
}

// omission returns why a dead letter lacks its record, or "".
func omission(added []header, blank bool) string {
	switch reason := lastValue(added, headerOmitted); {
	case reason == "disabled":
		return "the group did not have " + settings.DeadLetterCopySetting + "=true"
	case reason == "too-large":
		return "the record was too large"
	case reason != "":
		return fmt.Sprintf("the record was %.20s", reason)
	case blank: // a stored dead letter without a copy may lack the header
		return "there is no key, value or header"
	}
	return ""
}

func indexOf(headers []header, name []byte) int {
	return slices.IndexFunc(headers, func(h header) bool { return bytes.Equal(h.name, name) })
}

// addedHeaders returns how many headers the failed record has, and those that the broker has added
// after them. The last of these is the ID. They are nil if r is no dead letter.
func addedHeaders(r *record.Record) (own int, added []header) {
	seen := 0
	for name, value := range r.Headers() {
		switch {
		case string(name) == letterPrefix+"topic":
			own = seen
			added = append(added[:0], header{name, value})
		case added != nil && len(added) <= addedHeadersMax:
			added = append(added, header{name, value})
		}
		seen++
	}
	if added == nil || len(added) > addedHeadersMax {
		return 0, nil
	}

	id := added[len(added)-1]
	if len(id.value) == 0 || bytes.HasPrefix(id.name, []byte(letterPrefix)) || string(id.name) == headerOmitted {
		return 0, nil
	}
	return own, added
}

// ownHeaders yields the first count headers of a dead letter, under the names that the record had.
func ownHeaders(r *record.Record, count int, added []header) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		left := count
		for name, value := range r.Headers() {
			// The broker has renamed the headers that its own would hide. Without dedup.header on the
			// dead-letter topic, the record's idempotency key is one of them.
			original, renamed := bytes.CutPrefix(name, []byte(originalPrefix))
			if renamed && (indexOf(added, original) >= 0 || string(original) == headerOmitted) {
				name = original
			}

			if left == 0 || !yield(name, value) {
				return
			}
			left--
		}
	}
}

// describe sets the keys and the reason.
func (l *Letter) describe(r *record.Record, own iter.Seq2[[]byte, []byte], added []header) {
	var idempotencyKey []byte
	for name, value := range own {
		if bytes.EqualFold(name, []byte("idempotency-key")) {
			idempotencyKey = value
		}
	}

	shown := func(b []byte) recordjson.Bytes {
		if len(b) > shownBytesMax {
			return nil
		}
		return bytes.Clone(b)
	}
	l.Key = shown(r.Key)
	l.IdempotencyKey = shown(idempotencyKey)

	l.Attempts, _ = strconv.Atoi(lastValue(added, letterPrefix+"delivery.count"))
	l.Reason = "exhausted"
	if strings.Contains(lastValue(added, letterPrefix+"message"), "rejected") {
		l.Reason = "rejected"
	}
}

// locate sets the record's first place. Only a client that writes the headers itself can make a
// number invalid, which is then 0.
func (l *Letter) locate(topic, partition, offset string) {
	index, _ := strconv.ParseInt(partition, 10, 32)
	l.Topic = fmt.Sprintf("%.*s", shownBytesMax, topic)
	l.Partition = int32(index)
	l.Offset, _ = strconv.ParseInt(offset, 10, 64)
}

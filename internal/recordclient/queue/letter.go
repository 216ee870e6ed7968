package queue

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The headers that a retried record gets. The first is the ID of its dead letter, and the others say
// where the record was before its first failure.
const (
	headerID        = letterlog.HeaderRetryID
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

// The values of Status. A Letter with any but the first three has a Problem, and is open if it exists.
const (
	Failed    Status = "failed"
	Retried   Status = "retried"
	Skipped   Status = "skipped"
	Uncertain Status = "uncertain"
	NoRecord  Status = "no_record"
	TooLarge  Status = "too_large"
	// OtherTopic means that the record is from a topic that the group is not known to read, or holds its key
	// in one that the caller may not read.
	OtherTopic Status = "other_topic"
	// NotHeld means that the record does not hold its key, or no longer for this failure.
	NotHeld Status = "not_held"
	// NotFound means that the position has no dead letter of the group.
	NotFound Status = "not_found"
)

// Letter describes a dead letter, or a held key that was selected without one.
type Letter struct {
	// Position is the dead letter's PARTITION:OFFSET in the dead-letter topic, or the TOPIC:PARTITION:OFFSET
	// of a held key's record.
	Position string `json:"position"`
	// Status is "failed" until the record is "retried" or "skipped". It cannot be retried with "no_record",
	// "too_large", "not_held" or "not_found". It needs force with "uncertain", and its position or topic
	// with "other_topic".
	Status  Status `json:"status"`
	Sent    bool   `json:"sent"`              // true if this run has retried or skipped it
	Problem string `json:"problem,omitempty"` // why it cannot be retried or skipped

	// Topic is where the record was before its first failure. It is empty with "not_found".
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"` // the record's partition in that topic
	Offset    int64  `json:"offset"`    // the record's offset in that partition
	// Key is the record key. It is absent if that is empty or has more than 256 bytes.
	Key recordjson.Bytes `json:"key,omitempty"`
	// IdempotencyKey is the value of the record's header idempotency-key, likewise.
	IdempotencyKey recordjson.Bytes `json:"idempotency_key,omitempty"`

	// Reason is "rejected" by a worker, or "exhausted" after the last attempt. It is "held" for a held key.
	Reason      string `json:"reason"`
	Attempts    int    `json:"attempts"`     // the deliveries since it was produced or last retried
	FailedAgain bool   `json:"failed_again"` // true if it is a retry that has failed
	Time        int64  `json:"ts"`           // when the dead letter was written, in Unix milliseconds, or 0
	// HoldsKey is true if the failure has held the record's key in an ordered queue, and else absent.
	HoldsKey bool `json:"holds_key,omitempty"`

	// id is zero for a held key without an open dead letter.
	id letterlog.ID
	// hold is valid with HoldsKey. Its topic can be the retry topic, unlike Topic.
	hold hold
	// due means that the run acts on it, or would without Selection.DryRun.
	due bool
}

func (l *Letter) setStatus(status Status, format string, args ...any) {
	l.Status = status
	l.Problem = fmt.Sprintf(format, args...)
}

// close gives a dead letter the status Retried or Skipped.
func (l *Letter) close(status Status) {
	l.Status = status
	l.Problem = ""
}

// addIDs adds what letterlog.Ledger.Only needs to tell the dead letter's status.
func (l *Letter) addIDs(only map[letterlog.ID]bool) {
	if l.id != (letterlog.ID{}) {
		only[l.id] = true
	}
	if l.HoldsKey {
		only[l.hold.id()] = true
	}
}

type header = letterlog.Header

// parseLetter describes a record of the dead-letter topic. For a dead letter of the group it also
// returns the headers for the retry, which share memory with r. A record can have millions of headers,
// so they are never collected.
func parseLetter(group string, partition int32, r *record.Record) (Letter, iter.Seq2[[]byte, []byte]) {
	letter := Letter{Position: Position{partition, int64(r.Offset)}.String(), Status: NotFound, Time: r.Timestamp}
	parsed, ok := letterlog.ParseLetter(r)
	switch {
	case !ok:
		letter.Problem = "the record is not a dead letter"
		return letter, nil
	case parsed.Group() != group:
		letter.Problem = fmt.Sprintf("the dead letter belongs to the group %.*q", shownBytesMax, parsed.Group())
		return letter, nil
	}

	letter.id = parsed.ID()
	letter.hold.at.Topic, letter.hold.at.Partition, letter.hold.head, letter.HoldsKey = parsed.Hold()

	// A held record is delivered from its own topic, so it needs no copy.
	added := parsed.Added
	letter.Status = Failed
	if reason := omission(added, r.Key == nil && r.Value == nil && parsed.Own == 0); reason != "" && !letter.HoldsKey {
		letter.setStatus(NoRecord, "the dead letter has no copy of its record: %s", reason)
	}

	own := ownHeaders(r, parsed.Own, added)
	origin := letterlog.Headers{
		newHeader(headerTopic, added.Value(letterlog.KafkaPrefix+"topic")),
		newHeader(headerPartition, added.Value(letterlog.KafkaPrefix+"partition")),
		newHeader(headerOffset, added.Value(letterlog.KafkaPrefix+"offset")),
	}
	letter.FailedAgain = letter.hold.head.Retries > 0
	if origin.Value(headerTopic) == RetryTopic(group) {
		letter.FailedAgain = true
		replaceValues(origin, own)
	}
	letter.describe(r, own, added)
	letter.locate(origin.Value(headerTopic), origin.Value(headerPartition), origin.Value(headerOffset))

	return letter, withHeaders(own, append(origin, newHeader(headerID, string(parsed.Key())))...)
}

func newHeader(name, value string) header { return header{Name: []byte(name), Value: []byte(value)} }

// replaceValues gives headers the values that others have under their names.
func replaceValues(headers letterlog.Headers, others iter.Seq2[[]byte, []byte]) {
	for name, value := range others {
		if i := headers.Index(name); i >= 0 {
			headers[i].Value = value
		}
	}
}

// withHeaders yields headers without those that have a name in last, and then last.
func withHeaders(headers iter.Seq2[[]byte, []byte], last ...header) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for name, value := range headers {
			if letterlog.Headers(last).Index(name) < 0 && !yield(name, value) {
				return
			}
		}
		for _, h := range last {
			if !yield(h.Name, h.Value) {
				return
			}
		}
	}
}

// omission returns why a dead letter lacks its record, or "".
func omission(added letterlog.Headers, blank bool) string {
	switch reason := added.Value(letterlog.HeaderOmitted); {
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

// optionalHeaders are those that the broker adds only to some dead letters.
var optionalHeaders = []string{letterlog.HeaderOmitted, letterlog.HeaderHold}

// ownHeaders yields the first count headers of a dead letter, under the names that the record had.
func ownHeaders(r *record.Record, count int, added letterlog.Headers) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		left := count
		for name, value := range r.Headers() {
			// The broker has renamed the headers that its own would hide. Without dedup.header on the
			// dead-letter topic, the record's idempotency key is one of them.
			original, renamed := bytes.CutPrefix(name, []byte(letterlog.OriginalPrefix))
			if renamed && (added.Index(original) >= 0 || slices.Contains(optionalHeaders, string(original))) {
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
func (l *Letter) describe(r *record.Record, own iter.Seq2[[]byte, []byte], added letterlog.Headers) {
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

	l.Attempts, _ = strconv.Atoi(added.Value(letterlog.KafkaPrefix + "delivery.count"))
	l.Reason = "exhausted"
	if strings.Contains(added.Value(letterlog.KafkaPrefix+"message"), "rejected") {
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

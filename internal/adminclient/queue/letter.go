package queue

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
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

// The values of Status. A Letter with any but the first two has a Problem.
const (
	Failed    Status = "failed"
	Retried   Status = "retried"
	Uncertain Status = "uncertain"
	NoRecord  Status = "no_record"
	TooLarge  Status = "too_large"
	// NotFound means that the position has no dead letter of the group.
	NotFound Status = "not_found"
)

// Letter describes a dead letter.
type Letter struct {
	// Position is the dead letter's PARTITION:OFFSET in the dead-letter topic.
	Position string `json:"position"`
	// Status is "failed" until the record is "retried". It cannot be retried with "no_record",
	// "too_large" or "not_found", and only by force with "uncertain".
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
	// blank means that the dead letter has no key, value or headers of its record, and does not say why.
	blank bool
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
// returns the headers for the retry, which share memory with r.
func parseLetter(group string, partition int32, r *record.Record) (Letter, []header) {
	letter := Letter{Position: Position{partition, int64(r.Offset)}.String(), Status: NotFound, Time: r.Timestamp}
	own, added := splitHeaders(r)
	switch owner := lastValue(added, letterPrefix+"group"); {
	case added == nil:
		letter.Problem = "the record is not a dead letter"
		return letter, nil
	case owner != group:
		letter.Problem = fmt.Sprintf("the dead letter belongs to the group %.*q", shownBytesMax, owner)
		return letter, nil
	}

	letter.Status = Failed
	letter.blank = r.Key == nil && r.Value == nil && len(own) == 0 && lastValue(added, headerOmitted) == ""
	if reason := omission(added, letter.blank); reason != "" {
		letter.Status = NoRecord
		letter.Problem = "the dead letter has no copy of its record: " + reason
	}

	topic := lastValue(added, letterPrefix+"topic")
	partitionText := lastValue(added, letterPrefix+"partition")
	offsetText := lastValue(added, letterPrefix+"offset")
	letter.FailedAgain = topic == RetryTopic(group)
	if first := lastValue(own, headerTopic); letter.FailedAgain && first != "" {
		topic, partitionText, offsetText = first, lastValue(own, headerPartition), lastValue(own, headerOffset)
	}
	letter.describe(r, own, added)
	letter.locate(topic, partitionText, offsetText)

	id := added[len(added)-1].value
	letter.id = hashID(id)
	retry := []header{
		{[]byte(headerTopic), []byte(topic)},
		{[]byte(headerPartition), []byte(partitionText)},
		{[]byte(headerOffset), []byte(offsetText)},
		{[]byte(headerID), id},
	}
	own = slices.DeleteFunc(own, func(h header) bool { return hasName(retry, h.name) })
	return letter, append(own, retry...)
}

// omission returns why a dead letter lacks its record, or "".
func omission(added []header, blank bool) string {
	switch reason := lastValue(added, headerOmitted); {
	case reason == "disabled":
		return "the group did not have " + settings.DeadLetterCopySetting + "=true"
	case reason != "":
		return fmt.Sprintf("that was %.20s", reason)
	case blank:
		return "there is no key, value or header"
	}
	return ""
}

// checkBlank lets a blank dead letter be retried if its record is still there, and is as empty. The
// dead letter could otherwise be from release 0.4.0, which does not mark those without a copy.
func (q *Queue) checkBlank(ctx context.Context, letter *Letter) {
	if !letter.blank {
		return
	}
	topic, exists, _ := q.findTopic(ctx, letter.Topic)
	if _, has := topic.Partitions[letter.Partition]; !exists || !has {
		return
	}

	source := q.open(topic)
	all, err := source.span(ctx, letter.Partition)
	if err != nil {
		return
	}

	// After an error the dead letter stays without its record, which is reported.
	_ = source.read(ctx, all.only(letter.Offset), func(r *record.Record) bool {
		for range r.Headers() {
			return false
		}
		if r.Key == nil && r.Value == nil {
			letter.Status = Failed
			letter.Problem = ""
		}
		return false
	})
}

func hasName(headers []header, name []byte) bool {
	return slices.ContainsFunc(headers, func(h header) bool { return bytes.Equal(h.name, name) })
}

// splitHeaders returns the headers of the failed record under their own names, and those that the
// broker has added after them. The last of these is the ID. Both are nil if r is no dead letter.
func splitHeaders(r *record.Record) (own, added []header) {
	var all []header
	first := -1
	for name, value := range r.Headers() {
		if string(name) == letterPrefix+"topic" {
			first = len(all)
		}
		all = append(all, header{name, value})
	}
	if first < 0 {
		return nil, nil
	}

	own, added = all[:first:first], all[first:]
	id := added[len(added)-1]
	if len(id.value) == 0 || bytes.HasPrefix(id.name, []byte(letterPrefix)) || string(id.name) == headerOmitted {
		return nil, nil
	}

	// The broker has renamed the headers that its own would hide. Without dedup.header on the
	// dead-letter topic, the record's idempotency key is one of them.
	for i, h := range own {
		name, renamed := bytes.CutPrefix(h.name, []byte(originalPrefix))
		if renamed && (hasName(added, name) || string(name) == headerOmitted) {
			own[i].name = name
		}
	}
	return own, added
}

// describe sets the keys and the reason.
func (l *Letter) describe(r *record.Record, own, added []header) {
	shown := func(b []byte) recordjson.Bytes {
		if len(b) > shownBytesMax {
			return nil
		}
		return bytes.Clone(b)
	}
	l.Key = shown(r.Key)
	for _, h := range own {
		if bytes.EqualFold(h.name, []byte("idempotency-key")) {
			l.IdempotencyKey = shown(h.value)
		}
	}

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

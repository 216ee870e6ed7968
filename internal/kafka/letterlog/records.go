// Package letterlog says what has become of a share group's dead letters. The broker and its clients
// share it, and docs/design/dead-letters.md explains it.
//
// Two logs have all the facts. A partition of the dead-letter topic has the letters, and the marks that
// close those which do not go through the retry topic. The retry topic has a record for each other retry.
// A Ledger is a function of the two logs, and is never stored.
//
// Invariants:
//
//  1. After an update of logs that do not change, a Ledger has the states that a new one would get.
//  2. An update reads only the records that no earlier one has applied, unless a log has a new History, the
//     retry topic is trimmed, or the first of two copies of a dead letter is deleted.
//  3. A dead letter never counts as a mark, whatever headers its record has.
package letterlog

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The headers that the broker adds to a dead letter; see docs/design/formats.md.
const (
	// KafkaPrefix starts the names of the headers of KIP-1191.
	KafkaPrefix = "__dlq.errors."
	// HeaderOmitted says why the record was not copied.
	HeaderOmitted = "oncemq.omitted"
	// HeaderHold means that the record holds its key. The value is share.Head.Retries. It comes last and has
	// Kafka's prefix, so that the commands of 0.5.0 take the record for no dead letter, and never retry it.
	HeaderHold = KafkaPrefix + "oncemq.hold"
	// OriginalPrefix precedes the name of a record's own header that an added one would hide.
	OriginalPrefix = "oncemq.original."
	// AddedMax is more than the broker adds.
	AddedMax = 32
)

const (
	// HeaderRetryID has the idempotency key of a record in the retry topic, which is that of its dead letter.
	HeaderRetryID = "oncemq.retry.id"
	// ForcedSuffix begins what a forced retry appends to that key.
	ForcedSuffix = "/forced-"
	// RetryPartition gets all retries, even if partitions are added, so that one partition's idempotency
	// keys cover them.
	RetryPartition = 0
)

// The headers of a mark.
const (
	headerMark      = "oncemq.mark"
	headerMarkGroup = "oncemq.mark.group"
)

// markNames are the values of headerMark.
var markNames = map[State]string{Skipped: "skipped", Retried: "retried"}

// IDsMax limits the dead letters of one mark, and of one lookup.
const IDsMax = 1000

// RetryTopic returns the name of the topic through which a group gets its failed records again.
func RetryTopic(group string) string { return "retry." + group }

// ID is a hash of the idempotency key that the broker gives a dead letter. That key is better than the
// position: two copies of a dead letter share it, and no restore gives it to another one. The zero value
// means none.
type ID [16]byte

func hash(text []byte) ID {
	sum := sha256.Sum256(text)
	return ID(sum[:16])
}

// HoldID identifies the hold of a key. It leaves out the state ID, which a planned promotion replaces.
func HoldID(topic string, partition int32, head share.Head) ID {
	return hash(fmt.Appendf(nil, "%s:%d:%d:%d", topic, partition, head.Offset, head.Retries))
}

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(id)) {
		return errors.New("the ID of a dead letter must have 32 hexadecimal digits")
	}
	_, err := hex.Decode(id[:], text)
	return err
}

// Header is a header of a record.
type Header struct{ Name, Value []byte }

// Headers are a few headers of a record, in their order.
type Headers []Header

// Index returns the index of the first header with a name, or -1.
func (all Headers) Index(name []byte) int {
	return slices.IndexFunc(all, func(h Header) bool { return bytes.Equal(h.Name, name) })
}

// Value returns the value of the last header with a name, or "".
func (all Headers) Value(name string) string {
	for _, h := range slices.Backward(all) {
		if string(h.Name) == name {
			return string(h.Value)
		}
	}
	return ""
}

// Letter has the headers of a dead letter. It shares memory with the record.
type Letter struct {
	// Own is the number of the failed record's headers. Those that the broker has added follow them.
	Own   int
	Added Headers
}

// ParseLetter returns false if r is no dead letter. A record can have millions of headers, so only the
// added ones are collected.
func ParseLetter(r *record.Record) (l Letter, ok bool) {
	seen := 0
	for name, value := range r.Headers() {
		switch {
		case string(name) == KafkaPrefix+"topic":
			l = Letter{Own: seen, Added: append(l.Added[:0], Header{name, value})}
		case l.Added != nil && len(l.Added) <= AddedMax:
			l.Added = append(l.Added, Header{name, value})
		}
		seen++
	}
	if l.Added == nil || len(l.Added) > AddedMax {
		return Letter{}, false
	}

	key := l.keyHeader()
	return l, len(key.Value) > 0 && !bytes.HasPrefix(key.Name, []byte(KafkaPrefix)) && string(key.Name) != HeaderOmitted
}

// keyHeader returns the last header, or the one before a final HeaderHold.
func (l Letter) keyHeader() Header {
	last := len(l.Added) - 1
	if string(l.Added[last].Name) == HeaderHold {
		last--
	}
	return l.Added[last]
}

// Group returns the share group in which the record has failed.
func (l Letter) Group() string { return l.Added.Value(KafkaPrefix + "group") }

// Key returns the dead letter's idempotency key.
func (l Letter) Key() []byte { return l.keyHeader().Value }

// ID returns the hash of Key.
func (l Letter) ID() ID { return hash(l.Key()) }

// Hold returns where the record holds its key, if it does. Only a client that writes the headers itself
// can make a number invalid, which is then 0.
func (l Letter) Hold() (topic string, partition int32, _ share.Head, holds bool) {
	retries, err := strconv.ParseUint(l.Added.Value(HeaderHold), 10, 32)
	index, _ := strconv.ParseUint(l.Added.Value(KafkaPrefix+"partition"), 10, 31)
	offset, _ := strconv.ParseUint(l.Added.Value(KafkaPrefix+"offset"), 10, 62)

	head := share.Head{Offset: batch.Offset(offset), Retries: uint32(retries)}
	return l.Added.Value(KafkaPrefix + "topic"), int32(index), head, err == nil
}

// AppendMark appends a record that gives up to IDsMax dead letters of a group the state Skipped or Retried.
// keyHeader is the dedup.header of the dead-letter topic. The mark has a record key too, without which a
// compacted topic would reject it.
func AppendMark(b []byte, group string, state State, ids []ID, keyHeader string) []byte {
	var value []byte
	for _, id := range ids {
		value = append(hex.AppendEncode(value, id[:]), '\n')
	}
	key := fmt.Appendf(nil, "%s-%x", markNames[state], hash(value))

	return record.AppendWithHeaders(b, 0, key, value, func(yield func(name, value []byte) bool) {
		_ = yield([]byte(headerMark), []byte(markNames[state])) &&
			yield([]byte(headerMarkGroup), []byte(group)) &&
			yield([]byte(keyHeader), key)
	})
}

// IsMark reports whether a record of a dead-letter topic is a mark. A producer can give a record the
// headers of a mark, but the broker adds its own to that record's dead letter.
func IsMark(r *record.Record) bool {
	return r.LastHeader(headerMark) != nil && r.LastHeader(KafkaPrefix+"topic") == nil
}

// Log is one of the two logs of a Ledger.
type Log uint8

// The values of Log. The numbers are sent between nodes.
const (
	Letters Log = iota
	Retries
)

// Event is what a record says about one dead letter.
type Event struct {
	Offset batch.Offset
	// State is Open for the dead letter itself, and otherwise Skipped or Retried.
	State State
	// Hold is the HoldID of a dead letter that holds its key.
	ID, Hold ID
}

// AppendEvents appends the events of a group in one record of the log, which are at most IDsMax.
func (log Log) AppendEvents(events []Event, group string, r *record.Record) []Event {
	if log == Retries {
		key, _, _ := bytes.Cut(r.LastHeader(HeaderRetryID), []byte(ForcedSuffix))
		return append(events, Event{Offset: r.Offset, State: Retried, ID: hash(key)})
	}

	if l, ok := ParseLetter(r); ok && l.Group() == group {
		e := Event{Offset: r.Offset, State: Open, ID: l.ID()}
		if topic, partition, head, holds := l.Hold(); holds {
			e.Hold = HoldID(topic, partition, head)
		}
		return append(events, e)
	}

	if IsMark(r) && string(r.LastHeader(headerMarkGroup)) == group {
		return appendMarked(events, r)
	}
	return events
}

func appendMarked(events []Event, mark *record.Record) []Event {
	e := Event{Offset: mark.Offset}
	switch string(mark.LastHeader(headerMark)) {
	case markNames[Skipped]:
		e.State = Skipped
	case markNames[Retried]:
		e.State = Retried
	default:
		return events
	}

	limit := len(events) + IDsMax
	for line := range bytes.Lines(mark.Value) {
		if len(events) == limit || e.ID.UnmarshalText(bytes.TrimSpace(line)) != nil {
			break
		}
		events = append(events, e)
	}
	return events
}

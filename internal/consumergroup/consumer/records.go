package consumer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"unique"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// kind is the type of a record, stored as the version of its key. The numbers are far from Kafka's,
// whose tools skip them: Kafka's records rely on a step being written atomically, and these do not.
//
// A step may span batches, so its records are ordered to make every prefix valid:
//
//   - A group is a consumer group exactly if it has a header, and a member exists exactly if it has
//     a profile. FinishReplay deletes the records that belong to neither.
//   - A new group epoch precedes the change that causes it, and a new assignment epoch follows its
//     targets. In between the group is Assigning, so the step is repeated.
//   - One progress record has all that a member holds.
type kind int16

const (
	headerKind kind = 1000 + iota
	profileKind
	progressKind
	targetKind
	regexKind
)

// valueVersion starts every value.
const valueVersion = 0

// key identifies a record within its group.
type key struct {
	kind    kind
	slot    slot   // of a profile, progress or target
	pattern string // of a regex
}

func (m *member) key(k kind) key { return key{kind: k, slot: m.slot} }

func regexKey(pattern string) key { return key{kind: regexKind, pattern: pattern} }

func (k key) encode(group string) []byte {
	b := kbin.AppendString(kbin.AppendInt16(make([]byte, 0, 16+len(group)+len(k.pattern)), int16(k.kind)), group)
	switch k.kind {
	case headerKind:
		return b
	case regexKind:
		return kbin.AppendString(b, k.pattern)
	}
	return kbin.AppendInt64(b, int64(k.slot))
}

// write queues a record, or a tombstone if value is nil and the log has the key. size is the size
// of the key's record in the log, which write updates.
func (gr *group) write(k key, value []byte, size *int) {
	if value == nil && *size == 0 {
		return
	}
	r := store.Record{Key: k.encode(gr.name), Value: value}
	gr.owner.Write(r)
	gr.setSize(size, recordSize(r))
}

func (gr *group) setSize(size *int, to int) {
	gr.account(to-*size, 0)
	*size = to
}

// recordSize returns the bytes that r adds to the live state.
func recordSize(r store.Record) int {
	if r.Value == nil {
		return 0
	}
	return len(r.Key) + len(r.Value)
}

func (gr *group) writeHeader()  { gr.write(key{kind: headerKind}, gr.header.value(), &gr.headerSize) }
func (m *member) writeProfile() { m.group.write(m.key(profileKind), m.profile.value(), &m.profileSize) }
func (m *member) writeTarget()  { m.group.write(m.key(targetKind), m.target.value(), &m.targetSize) }

func (m *member) writeProgress() {
	m.group.write(m.key(progressKind), m.progress.value(), &m.progressSize)
}

func (m *member) writeTombstones() {
	m.group.write(m.key(profileKind), nil, &m.profileSize)
	m.group.write(m.key(progressKind), nil, &m.progressSize)
	m.group.write(m.key(targetKind), nil, &m.targetSize)
}

func newValue() []byte { return kbin.AppendInt16(make([]byte, 0, 64), valueVersion) }

func (h *header) value() []byte {
	b := kbin.AppendInt32(kbin.AppendInt32(newValue(), int32(h.epoch)), int32(h.assignmentEpoch))
	return kbin.AppendInt64(kbin.AppendInt64(b, int64(h.topicsHash)), int64(h.since.Timestamp()))
}

func (p *profile) value() []byte {
	b := newValue()
	for _, s := range []string{p.id, p.instance, p.rack, p.clientID, p.clientHost, p.assignor, p.regex} {
		b = kbin.AppendCompactString(b, s)
	}
	b = kbin.AppendInt32(kbin.AppendInt32(b, int32(p.rebalanceTimeout)), int32(p.sessionTimeout))
	b = kbin.AppendCompactArrayLen(append(b, p.topics.key...), len(p.protocols))
	for _, protocol := range p.protocols {
		b = kbin.AppendCompactBytes(kbin.AppendCompactString(b, protocol.Name), protocol.Metadata)
	}
	return b
}

func (p *progress) value() []byte {
	b := kbin.AppendInt32(kbin.AppendInt32(newValue(), int32(p.epoch)), int32(p.previous))
	return appendAssignment(appendAssignment(kbin.AppendBool(b, p.unreleased), p.assigned), p.revoking)
}

func (a assignment) value() []byte { return appendAssignment(newValue(), a) }

func (r *regex) value() []byte { return appendNames(newValue(), r.matches) }

func appendNames(b []byte, names []string) []byte {
	b = kbin.AppendCompactArrayLen(b, len(names))
	for _, name := range names {
		b = kbin.AppendCompactString(b, name)
	}
	return b
}

func appendAssignment(b []byte, a assignment) []byte {
	runs := a.byTopic()
	b = kbin.AppendCompactArrayLen(b, len(runs))
	for _, run := range runs {
		topic := run[0].topic.Value()
		b = kbin.AppendCompactArrayLen(kbin.AppendCompactString(kbin.AppendUuid(b, topic.ID), topic.Name), len(run))
		for _, p := range run {
			b = kbin.AppendUvarint(kbin.AppendUvarint(b, uint32(p.index)), uint32(p.since))
		}
	}
	return b
}

// decodeKey returns the group and the key of a record of one of the kinds.
func decodeKey(b []byte) (group string, k key, err error) {
	r := fields.NewReader(b)
	k.kind, group = kind(r.Int16()), r.String()
	switch k.kind {
	case headerKind:
	case regexKind:
		k.pattern = r.String()
	default:
		k.slot = slot(r.Int64())
	}
	if !r.Done() || int64(k.slot) < 0 {
		return "", key{}, fmt.Errorf("malformed key of record type %d", k.kind)
	}
	return group, k, nil
}

// decodeValue returns a header, profile, progress, assignment or the []string of a regex. It
// retains nothing of b.
func decodeValue(k kind, b []byte) (any, error) {
	r := fields.NewReader(b)
	if version := r.Int16(); version != valueVersion {
		return nil, fmt.Errorf("unsupported record value version %d", version)
	}
	var value any
	switch k {
	case headerKind:
		value = readHeader(r)
	case profileKind:
		value = readProfile(r)
	case progressKind:
		value = readProgress(r)
	case targetKind:
		value = readAssignment(r)
	case regexKind:
		value = newTopicList(readNames(r)).names
	}
	if !r.Done() {
		return nil, errors.New("malformed value")
	}
	return value, nil
}

// The functions below reject anything that no coordinator would write.

func readHeader(r *fields.Reader) header {
	h := header{epoch: Epoch(r.Int32()), assignmentEpoch: Epoch(r.Int32()), topicsHash: uint64(r.Int64())}
	h.since = store.Stamped(store.Timestamp(r.Int64()))
	r.Require(h.epoch > 0 && h.assignmentEpoch > 0)
	return h
}

func readProfile(r *fields.Reader) (p profile) {
	for _, s := range []*string{&p.id, &p.instance, &p.rack, &p.clientID, &p.clientHost, &p.assignor, &p.regex} {
		*s = r.CompactString()
		r.Require(len(*s) < 2*store.NameMax)
	}
	p.rebalanceTimeout, p.sessionTimeout = store.Millis(r.Int32()), store.Millis(r.Int32())
	p.topics = newTopicList(readNames(r))
	seen := map[string]bool{}
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		protocol := classic.Protocol{Name: r.CompactString(), Metadata: bytes.Clone(r.CompactBytes())}
		r.Require(!seen[protocol.Name] && len(protocol.Name) <= store.NameMax && p.sessionTimeout > 0)
		p.protocols, seen[protocol.Name] = append(p.protocols, protocol), true
	}
	r.Require(p.id != "")
	return p
}

func readProgress(r *fields.Reader) progress {
	p := progress{epoch: Epoch(r.Int32()), previous: Epoch(r.Int32()), unreleased: r.Bool(), assigned: readAssignment(r), revoking: readAssignment(r)}
	r.Require(!slices.ContainsFunc(p.revoking, func(one partition) bool {
		_, twice := p.assigned.find(one.byName())
		return twice
	}))
	return p
}

func readNames(r *fields.Reader) (names []string) {
	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		names = append(names, r.CompactString())
	}
	return names
}

func readAssignment(r *fields.Reader) (a assignment) {
	for topics := r.CompactArrayLen(); topics > 0 && r.Ok(); topics-- {
		topic := unique.Make(store.Topic{ID: r.Uuid(), Name: r.CompactString()})
		r.Require(len(topic.Value().Name) <= store.NameMax)
		for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
			p := partition{topic, int32(r.Uvarint()), Epoch(r.Uvarint())}
			r.Require(len(a) == 0 || comparePartitions(a[len(a)-1], p) < 0)
			a = append(a, p)
		}
	}
	return a
}

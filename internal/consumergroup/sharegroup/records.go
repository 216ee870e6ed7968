package sharegroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// The types of records, stored as the versions of their keys. They need cluster version 4, and
// origins 5. The numbers follow those of packages consumer and store, and Kafka's tools skip them.
const (
	headerKind = 1006
	memberKind = 1007
	originKind = 1008
)

// valueVersion starts every value but the header of a group with settings.CurrentShareDefaults. That has
// currentHeaderVersion, which needs cluster version 6.
const (
	valueVersion         = 0
	currentHeaderVersion = 1
)

func headerKey(group string) []byte {
	return kbin.AppendString(kbin.AppendInt16(nil, headerKind), group)
}

func memberKey(group, member string) []byte {
	return kbin.AppendString(kbin.AppendString(kbin.AppendInt16(nil, memberKind), group), member)
}

func originKey(group, topic string) []byte {
	return kbin.AppendString(kbin.AppendString(kbin.AppendInt16(nil, originKind), group), topic)
}

func (o origin) record(group, topic string) store.Record {
	b := kbin.AppendUuid(kbin.AppendInt16(nil, valueVersion), o.topic)
	b = kbin.AppendInt32(b, o.partitions)
	b = kbin.AppendInt64(b, int64(o.written.Timestamp()))
	return store.Record{Key: originKey(group, topic), Value: b}
}

func (gr *group) header() store.Record {
	version := int16(valueVersion)
	if gr.defaults == settings.CurrentShareDefaults {
		version = currentHeaderVersion
	}

	value := kbin.AppendInt32(kbin.AppendInt16(nil, version), int32(gr.epoch))
	return store.Record{Key: headerKey(gr.name), Value: value}
}

func (p *profile) record(group string) store.Record {
	b := kbin.AppendInt16(make([]byte, 0, 128), valueVersion)
	b = kbin.AppendInt32(b, int32(p.epoch))
	b = kbin.AppendInt32(b, int32(p.previous))
	b = kbin.AppendInt64(b, int64(p.assigned))

	b = kbin.AppendCompactString(b, p.rack)
	b = kbin.AppendCompactString(b, p.clientID)
	b = kbin.AppendCompactString(b, p.clientHost)

	b = kbin.AppendCompactArrayLen(b, len(p.topics))
	for _, topic := range p.topics {
		b = kbin.AppendCompactString(b, topic)
	}
	return store.Record{Key: memberKey(group, p.id), Value: b}
}

func recordBytes(r store.Record) int { return len(r.Key) + len(r.Value) }

// IsRecord reports whether a log record is for Groups.Replay. Positions are for package store.
func IsRecord(r store.Record) bool {
	return r.KeyVersion() >= headerKind && r.KeyVersion() <= originKind
}

// loadedGroup is the last value of each key of a group during the replay. The group is built only at
// the end, because a rewritten log starts in the middle of its history.
type loadedGroup struct {
	epoch    Epoch // 0 without a header
	defaults settings.ShareDefaults
	members  map[string]profile
	origins  map[string]origin
}

// Replay applies a log record for which IsRecord holds. It returns an error and changes nothing if
// the record is corrupt; replay can continue with the next record.
func (g *Groups) Replay(r store.Record) error {
	key := fields.NewReader(r.Key)
	kind, name, id := key.Int16(), key.String(), ""
	if kind != headerKind {
		id = key.String()
	}
	if !key.Done() {
		return fmt.Errorf("malformed key of record type %d", kind)
	}

	l := g.loading[name]
	if l == nil {
		l = &loadedGroup{members: map[string]profile{}, origins: map[string]origin{}}
	}
	if err := l.apply(kind, id, r.Value); err != nil {
		return fmt.Errorf("record type %d of share group %.100q: %w", kind, name, err)
	}

	g.loading[name] = l
	if l.epoch == 0 && len(l.members) == 0 && len(l.origins) == 0 {
		delete(g.loading, name)
	}
	return nil
}

// apply stores the value of a header, of the member with an ID, or of the origin of the topic id.
func (l *loadedGroup) apply(kind int16, id string, value []byte) error {
	switch {
	case value == nil && kind == headerKind:
		l.epoch = 0
		return nil
	case value == nil && kind == originKind:
		delete(l.origins, id)
		return nil
	case value == nil:
		delete(l.members, id)
		return nil
	}

	r := fields.NewReader(value)
	defaults := settings.EarlierShareDefaults
	if version := r.Int16(); kind == headerKind && version == currentHeaderVersion {
		defaults = settings.CurrentShareDefaults
	} else if version != valueVersion {
		return fmt.Errorf("unsupported record value version %d", version)
	}
	if kind == originKind {
		return l.readOrigin(id, r)
	}

	// The other values start with an epoch.
	p := profile{id: id, epoch: Epoch(r.Int32())}
	if kind == memberKind {
		p.read(r)
	}
	if !r.Done() || p.epoch <= 0 {
		return errMalformed
	}

	if kind == headerKind {
		l.epoch = p.epoch
		l.defaults = defaults
	} else {
		l.members[id] = p
	}
	return nil
}

var errMalformed = errors.New("malformed value")

func (l *loadedGroup) readOrigin(topic string, r *fields.Reader) error {
	o := origin{topic: r.Uuid(), partitions: r.Int32(), written: store.Stamped(store.Timestamp(r.Int64()))}
	if !r.Done() || o.partitions < 0 {
		return errMalformed
	}

	l.origins[topic] = o
	return nil
}

// read decodes what follows the epoch in a member's record.
func (p *profile) read(r *fields.Reader) {
	p.previous = Epoch(r.Int32())
	p.assigned = uint64(r.Int64())

	p.rack = r.CompactString()
	p.clientID = r.CompactString()
	p.clientHost = r.CompactString()

	for n := r.CompactArrayLen(); n > 0 && r.Ok(); n-- {
		p.topics = append(p.topics, r.CompactString())
	}
}

// FinishReplay ends the replay and restarts every member's session. It follows that of the other
// protocols, and writes records only if the replay has skipped some.
func (g *Groups) FinishReplay(now store.Time) {
	// Positions outlive a corrupt header, because without them the group could skip records.
	for _, name := range g.store.GroupsWithPositions() {
		if g.loading[name] == nil {
			g.loading[name] = &loadedGroup{}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(g.loading)) {
		if l := g.loading[name]; g.store.HasMembers(name) {
			l.discard(g.store, name)
		} else {
			l.build(now, g.newGroup(name))
		}
		g.store.DeleteForeignOffsets(name)
	}
	g.loading = nil
}

func (l *loadedGroup) build(now store.Time, gr *group) {
	if l.epoch == 0 {
		gr.create()
	} else {
		gr.epoch = l.epoch
		gr.defaults = l.defaults
		gr.attach()
	}

	for _, topic := range slices.Sorted(maps.Keys(l.origins)) {
		gr.setOrigin(topic, l.origins[topic])
	}
	for _, id := range slices.Sorted(maps.Keys(l.members)) {
		gr.put(l.members[id]).renewSession(now)
	}
}

// discard deletes the records of a group whose name a consumer group has.
func (l *loadedGroup) discard(s *store.Store, name string) {
	for _, id := range slices.Sorted(maps.Keys(l.members)) {
		s.Write(store.Record{Key: memberKey(name, id)})
	}
	for _, topic := range slices.Sorted(maps.Keys(l.origins)) {
		s.Write(store.Record{Key: originKey(name, topic)})
	}
	s.Write(store.Record{Key: headerKey(name)})
}

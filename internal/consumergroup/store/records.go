package store

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is a record of __consumer_offsets. A nil Value is a tombstone.
type Record struct{ Key, Value []byte }

// The versions of an offset's record that Apache Kafka 4.4 writes.
const (
	offsetKeyVersion   = 1
	offsetValueVersion = 4
	valueVersionMax    = 4 // highest readable version
)

// KeyVersion returns the version that starts the key, which gives the record's type, or -1.
func (r Record) KeyVersion() int16 { return versionOf(r.Key) }

// CheckValueVersion rejects a record of one of Kafka's types whose value kmsg cannot read.
func (r Record) CheckValueVersion() error {
	if version := versionOf(r.Value); r.Value != nil && (version < 0 || version > valueVersionMax) {
		return fmt.Errorf("unsupported record value version %d", version)
	}
	return nil
}

// Write queues a record for TakeRecords.
func (s *Store) Write(r Record) { s.records = append(s.records, r) }

// TakeRecords returns, in order, the records produced since the last call.
func (s *Store) TakeRecords() []Record {
	records := s.records
	s.records = nil
	return records
}

// Replay applies the log record of a committed offset, a pending offset or an origin. It returns an
// error and changes nothing if the record is corrupt or of another type; replay can continue with the
// next record.
func (s *Store) Replay(r Record) error {
	switch r.KeyVersion() {
	case pendingKeyVersion:
		return s.replayPending(r)
	case originKeyVersion:
		return s.replayOrigin(r)
	}
	if version := r.KeyVersion(); version < 0 || version > offsetKeyVersion {
		return fmt.Errorf("unsupported record key version %d", version)
	}
	if err := r.CheckValueVersion(); err != nil {
		return err
	}
	var key kmsg.OffsetCommitKey
	if err := key.ReadFrom(r.Key); err != nil {
		return fmt.Errorf("decode offset key: %w", err)
	}
	p := Partition{key.Topic, key.Partition}
	if r.Value == nil {
		if gr := s.groups[key.Group]; gr != nil {
			s.removeOffset(gr, p)
			s.dropUnused(gr)
		}
		return nil
	}
	var value kmsg.OffsetCommitValue
	if err := value.ReadFrom(r.Value); err != nil {
		return fmt.Errorf("decode offset of group %.100q: %w", key.Group, err)
	}
	if value.Version < 3 {
		value.LeaderEpoch = -1
	}
	s.putOffset(s.group(key.Group), p, timedOffset{
		Offset{
			TopicID: value.TopicID, Offset: value.Offset, LeaderEpoch: value.LeaderEpoch, Metadata: value.Metadata,
			Lifetime: lifetimeOf(&value), Share: shareStateOf(&value),
		},
		Instant{wall: Timestamp(value.CommitTimestamp)},
	})
	return nil
}

// FinishReplay ends the replay.
func (s *Store) FinishReplay(now Time) { s.clock.begin(now) }

// versionOf returns the version that starts a key or value, or -1 if b is too short.
func versionOf(b []byte) int16 {
	if len(b) < 2 {
		return -1
	}
	return int16(binary.BigEndian.Uint16(b))
}

func offsetKey(group string, p Partition) []byte {
	return (&kmsg.OffsetCommitKey{Version: offsetKeyVersion, Group: group, Topic: p.Topic, Partition: p.Index}).
		AppendTo(make([]byte, 0, 10+len(group)+len(p.Topic)))
}

func offsetRecord(group string, p Partition, o timedOffset) Record {
	value := kmsg.OffsetCommitValue{
		Version: offsetValueVersion, Offset: o.Offset.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
		CommitTimestamp: int64(o.committed.wall), TopicID: o.TopicID,
	}
	o.Lifetime.store(&value)
	o.Share.store(&value)
	return Record{offsetKey(group, p), value.AppendTo(make([]byte, 0, 48+len(o.Metadata)))}
}

// offsetBytes returns the approximate size of an offset's record.
func offsetBytes(group string, p Partition, o timedOffset) int64 {
	size := 50 + len(group) + len(p.Topic) + len(o.Metadata) + len(o.Share.Deliveries)
	if o.Share.Exists() {
		size += shareBytes
	}
	return int64(size)
}

// LiveRecords passes the records that represent the current state to record, group by group in name
// order, starting at the first group >= from. It stops at the end of a group if record last
// returned false, and returns the next group's name, or "" when done.
//
// This lets the caller rewrite the log in chunks while the state changes. Call TakeRecords first
// and append each chunk after its records.
func (s *Store) LiveRecords(from string, record func(Record) bool) (next string) {
	more := true
	for gr := range s.groupsFrom(from) {
		name := gr.name
		if !more {
			return name
		}
		gr.members.LiveRecords(func(r Record) { more = record(r) })
		for _, topic := range gr.originTopics() {
			more = record(gr.origins[topic].record(name, topic))
		}
		for _, p := range gr.partitions() {
			more = record(offsetRecord(name, p, gr.offsets[p.Topic][p.Index]))
		}
		for _, p := range gr.pendingPartitions() {
			for _, pending := range gr.pending[p] {
				more = record(pending.record())
			}
		}
	}
	return ""
}

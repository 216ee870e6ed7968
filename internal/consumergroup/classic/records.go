package classic

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sort"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is a record of __consumer_offsets in Kafka's format. A nil Value is a tombstone.
type Record struct{ Key, Value []byte }

// The versions that Apache Kafka 4.4 writes. The key version gives the record type: an offset up to
// offsetKeyVersion, then group metadata.
const (
	offsetKeyVersion   = 1
	groupKeyVersion    = 2
	offsetValueVersion = 4
	groupValueVersion  = 3
	valueVersionMax    = 4 // highest readable version
)

// TakeRecords returns, in order, the records produced since the last call.
func (g *Groups) TakeRecords() []Record {
	records := g.records
	g.records = nil
	return records
}

// Replay applies a log record. It returns an error and changes nothing if the record is corrupt or
// of an unknown type; replay can continue with the next record.
func (g *Groups) Replay(r Record) error {
	if version := versionOf(r.Value); r.Value != nil && (version < 0 || version > valueVersionMax) {
		return fmt.Errorf("unsupported record value version %d", version)
	}
	switch version := versionOf(r.Key); {
	case version >= 0 && version <= offsetKeyVersion:
		return g.replayOffset(r)
	case version == groupKeyVersion:
		return g.replayGroup(r)
	default:
		return fmt.Errorf("unsupported record key version %d", version)
	}
}

// versionOf returns the version that starts a key or value, or -1 if b is too short.
func versionOf(b []byte) int16 {
	if len(b) < 2 {
		return -1
	}
	return int16(binary.BigEndian.Uint16(b))
}

func (g *Groups) replayOffset(r Record) error {
	var key kmsg.OffsetCommitKey
	if err := key.ReadFrom(r.Key); err != nil {
		return fmt.Errorf("decode offset key: %w", err)
	}
	p := Partition{key.Topic, key.Partition}
	if r.Value == nil {
		if gr := g.groups[key.Group]; gr != nil {
			g.removeOffset(gr, p)
			g.dropUnused(gr)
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
	g.putOffset(g.group(key.Group), p, offset{
		Offset{TopicID: value.TopicID, Offset: value.Offset, LeaderEpoch: value.LeaderEpoch, Metadata: value.Metadata, Lifetime: lifetimeOf(&value)},
		instant{wall: Timestamp(value.CommitTimestamp)},
	})
	return nil
}

func (g *Groups) replayGroup(r Record) error {
	var key kmsg.GroupMetadataKey
	if err := key.ReadFrom(r.Key); err != nil {
		return fmt.Errorf("decode group key: %w", err)
	}
	if r.Value == nil {
		if gr := g.groups[key.Group]; gr != nil {
			g.reset(gr)
			g.dropUnused(gr)
		}
		return nil
	}
	var value kmsg.GroupMetadataValue
	if err := value.ReadFrom(r.Value); err != nil {
		return fmt.Errorf("group %.100q: %w", key.Group, err)
	}
	if err := checkGroup(&value); err != nil {
		return fmt.Errorf("group %.100q: %w", key.Group, err)
	}
	gr := g.group(key.Group)
	g.reset(gr)
	g.setRecord(gr, r.Value)
	gr.since, gr.generation, gr.protocolType = instant{wall: Timestamp(value.CurrentStateTimestamp)}, value.Generation, value.ProtocolType
	if len(value.Members) == 0 {
		return nil
	}
	gr.state, gr.protocol = CompletingRebalance, *value.Protocol
	for _, v := range value.Members {
		m := &member{
			group: gr, id: v.MemberID, instance: v.InstanceID, clientID: v.ClientID, clientHost: v.ClientHost,
			sessionTimeout: Millis(v.SessionTimeoutMillis), rebalanceTimeout: Millis(v.RebalanceTimeoutMillis),
			protocols: []Protocol{{gr.protocol, v.Subscription}}, assignment: v.Assignment,
		}
		if m.rebalanceTimeout <= 0 {
			m.rebalanceTimeout = m.sessionTimeout
		}
		m.footprint = footprintOf(&Join{Member: m.id, ClientID: m.clientID, ClientHost: m.clientHost, Instance: m.instance, Protocols: m.protocols})
		g.admit(m)
		if value.Leader != nil && m.id == *value.Leader {
			gr.leader = m
		}
		if len(m.assignment) > 0 {
			gr.state = Stable
		}
	}
	return nil
}

// checkGroup rejects group metadata that no coordinator would write.
func checkGroup(v *kmsg.GroupMetadataValue) error {
	if v.Generation < 0 {
		return fmt.Errorf("invalid generation %d", v.Generation)
	}
	if len(v.Members) > 0 && (v.ProtocolType == "" || v.Protocol == nil) {
		return errors.New("members without a protocol")
	}
	ids, instances := map[string]bool{}, map[string]bool{}
	for _, m := range v.Members {
		if m.MemberID == "" || ids[m.MemberID] || m.InstanceID != nil && instances[*m.InstanceID] {
			return fmt.Errorf("member %.100q has an empty or duplicate id", m.MemberID)
		}
		if m.SessionTimeoutMillis <= 0 {
			return fmt.Errorf("member %.100q has an invalid session timeout of %d ms", m.MemberID, m.SessionTimeoutMillis)
		}
		ids[m.MemberID] = true
		if m.InstanceID != nil {
			instances[*m.InstanceID] = true
		}
	}
	return nil
}

// reset clears a group's metadata but not its offsets. Any members must come from replay, so they
// have no session timers to stop.
func (g *Groups) reset(gr *group) {
	g.setRecord(gr, nil)
	gr.state, gr.since, gr.generation, gr.protocolType, gr.protocol = Empty, unknownInstant, 0, "", ""
	g.memberBytes -= int64(gr.size)
	gr.members, gr.leader, gr.size = memberSet{}, nil, 0
	clear(gr.instances)
	clear(gr.supported)
}

// dropGroup removes a group without members or offsets and writes its tombstone. Its pending member
// IDs stay valid.
func (g *Groups) dropGroup(gr *group) {
	if gr.record != nil {
		g.records = append(g.records, Record{Key: groupKey(gr.name)})
	}
	g.reset(gr)
	g.dropUnused(gr)
}

// write appends a record with the group's current metadata.
func (g *Groups) write(gr *group) {
	value := kmsg.GroupMetadataValue{
		Version: groupValueVersion, ProtocolType: gr.protocolType, Generation: gr.generation, CurrentStateTimestamp: int64(gr.since.wall),
		Members: make([]kmsg.GroupMetadataValueMember, 0, gr.members.len()),
	}
	if gr.leader != nil {
		value.Protocol, value.Leader = &gr.protocol, &gr.leader.id
	}
	for m := range gr.members.all() {
		value.Members = append(value.Members, kmsg.GroupMetadataValueMember{
			MemberID: m.id, InstanceID: m.instance, ClientID: m.clientID, ClientHost: m.clientHost,
			RebalanceTimeoutMillis: int32(m.rebalanceTimeout), SessionTimeoutMillis: int32(m.sessionTimeout),
			Subscription: m.metadata(gr.protocol), Assignment: m.assignment,
		})
	}
	g.setRecord(gr, value.AppendTo(make([]byte, 0, 64+gr.size)))
	g.records = append(g.records, Record{groupKey(gr.name), gr.record})
}

// setRecord stores the group's latest value in the log.
func (g *Groups) setRecord(gr *group, value []byte) {
	if gr.record != nil {
		g.bytes -= int64(len(gr.name) + len(gr.record))
	}
	if gr.record = value; value != nil {
		g.bytes += int64(len(gr.name) + len(gr.record))
	}
}

func groupKey(group string) []byte {
	return (&kmsg.GroupMetadataKey{Version: groupKeyVersion, Group: group}).AppendTo(make([]byte, 0, 4+len(group)))
}

func offsetKey(group string, p Partition) []byte {
	return (&kmsg.OffsetCommitKey{Version: offsetKeyVersion, Group: group, Topic: p.Topic, Partition: p.Index}).
		AppendTo(make([]byte, 0, 10+len(group)+len(p.Topic)))
}

func offsetRecord(group string, p Partition, o offset) Record {
	value := kmsg.OffsetCommitValue{
		Version: offsetValueVersion, Offset: o.Offset.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
		CommitTimestamp: int64(o.committed.wall), TopicID: o.TopicID,
	}
	o.Lifetime.store(&value)
	return Record{offsetKey(group, p), value.AppendTo(make([]byte, 0, 48+len(o.Metadata)))}
}

// offsetBytes returns the approximate size of an offset's record.
func offsetBytes(group string, p Partition, o offset) int64 {
	return int64(50 + len(group) + len(p.Topic) + len(o.Metadata))
}

// LiveRecords passes the records that represent the current state to record, group by group in name
// order, starting at the first group >= from. It stops at the end of a group if record last
// returned false, and returns the next group's name, or "" when done.
//
// This lets the caller rewrite the log in chunks while the state changes. Call TakeRecords first
// and append each chunk after its records.
func (g *Groups) LiveRecords(from string, record func(Record) bool) (next string) {
	g.sortNames()
	more := true
	for _, name := range g.names[sort.SearchStrings(g.names, from):] {
		gr := g.groups[name]
		if gr == nil {
			continue
		}
		if !more {
			return name
		}
		if gr.record != nil {
			more = record(Record{groupKey(name), gr.record})
		}
		for _, p := range gr.partitions() {
			more = record(offsetRecord(name, p, gr.offsets[p.Topic][p.Index]))
		}
	}
	return ""
}

// Bytes returns the approximate total size of LiveRecords.
func (g *Groups) Bytes() int64 { return g.bytes }

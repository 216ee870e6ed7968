package classic

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// The versions of a group's record that Apache Kafka 4.4 writes.
const (
	groupKeyVersion   = 2
	groupValueVersion = 3
)

// Replay applies a log record. It returns an error and changes nothing if the record is corrupt or
// of an unknown type; replay can continue with the next record.
func (g *Groups) Replay(r store.Record) error {
	if r.KeyVersion() != groupKeyVersion {
		return g.Store.Replay(r)
	}
	if err := r.CheckValueVersion(); err != nil {
		return err
	}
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
	gr.since, gr.generation, gr.protocolType = store.Stamped(store.Timestamp(value.CurrentStateTimestamp)), value.Generation, value.ProtocolType
	if len(value.Members) == 0 {
		return nil
	}
	gr.state, gr.protocol, gr.imported = CompletingRebalance, *value.Protocol, value.Leader == nil
	for _, v := range value.Members {
		m := &member{
			group: gr, id: v.MemberID, instance: v.InstanceID, clientID: v.ClientID, clientHost: v.ClientHost,
			sessionTimeout: store.Millis(v.SessionTimeoutMillis), rebalanceTimeout: store.Millis(v.RebalanceTimeoutMillis),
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
			gr.state = store.Stable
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
	gr.state, gr.since, gr.generation, gr.protocolType, gr.protocol = store.Empty, store.UnknownInstant(), 0, "", ""
	g.Account(gr.name, 0, -gr.size)
	gr.members, gr.leader, gr.size, gr.imported = memberSet{}, nil, 0, false
	clear(gr.instances)
	clear(gr.supported)
}

// dropGroup removes a group without members and writes its tombstone. Its pending member
// IDs stay valid.
func (g *Groups) dropGroup(gr *group) {
	if gr.record != nil {
		g.Write(store.Record{Key: groupKey(gr.name)})
	}
	g.reset(gr)
	g.dropUnused(gr)
}

// write appends a record with the group's current metadata.
func (g *Groups) write(gr *group) {
	value := kmsg.GroupMetadataValue{
		Version: groupValueVersion, ProtocolType: gr.protocolType, Generation: gr.generation, CurrentStateTimestamp: int64(gr.since.Timestamp()),
		Members: make([]kmsg.GroupMetadataValueMember, 0, gr.members.len()),
	}
	if gr.leader != nil {
		value.Protocol = &gr.protocol
	}
	if gr.leader != nil && !gr.imported {
		value.Leader = &gr.leader.id
	}
	for m := range gr.members.all() {
		value.Members = append(value.Members, kmsg.GroupMetadataValueMember{
			MemberID: m.id, InstanceID: m.instance, ClientID: m.clientID, ClientHost: m.clientHost,
			RebalanceTimeoutMillis: int32(m.rebalanceTimeout), SessionTimeoutMillis: int32(m.sessionTimeout),
			Subscription: m.metadata(gr.protocol), Assignment: m.assignment,
		})
	}
	g.setRecord(gr, value.AppendTo(make([]byte, 0, 64+gr.size)))
	g.Write(store.Record{Key: groupKey(gr.name), Value: gr.record})
}

// setRecord stores the group's latest value in the log.
func (g *Groups) setRecord(gr *group, value []byte) {
	if gr.record != nil {
		g.Account(gr.name, -len(gr.name)-len(gr.record), 0)
	}
	gr.record = value
	if value != nil {
		g.Account(gr.name, len(gr.name)+len(gr.record), 0)
	}
}

func groupKey(group string) []byte {
	return (&kmsg.GroupMetadataKey{Version: groupKeyVersion, Group: group}).AppendTo(make([]byte, 0, 4+len(group)))
}

const (
	// spareBytesMax limits the metadata of all groups that no record needs: each member's for all
	// protocols but its largest.
	spareBytesMax = 64 << 20
	// protocolsMax limits the protocols of one member. Real clients have a few.
	protocolsMax = 100_000
	// idSuffixMax is an upper bound on what a member ID adds to a client ID or instance ID.
	idSuffixMax = 64
)

// footprint is the memory of a member without its assignment, in bytes.
type footprint struct {
	size  int // upper bound on its part of the group's record
	spare int // see spareBytesMax
}

func footprintOf(j *Join) footprint {
	prefix := len(j.ClientID)
	if j.Instance != nil {
		prefix = max(prefix, len(*j.Instance))
	}
	// A member that rejoins keeps its IDs. The record may name it as member, instance and leader.
	size := 100 + 3*max(len(j.Member), prefix+idSuffixMax) + len(j.ClientID) + len(j.ClientHost)
	largest, total := 0, 0
	for _, p := range j.Protocols {
		size += 30 + len(p.Name)
		largest, total = max(largest, len(p.Metadata)), total+len(p.Metadata)
	}
	return footprint{size + largest, total - largest}
}

// recordLimit returns the bytes that a group's members and assignments may take together. The
// record holds each member's metadata for the selected protocol and its assignment.
func (g *Groups) recordLimit(group, protocolType string) int {
	const headers = 256 // of the batch, the record and the group
	return g.BatchLimit() - headers - len(group) - len(protocolType)
}

// membersLimit returns the bytes that a group's members may take. A quarter of the record is left
// for the assignments, so that a group that has formed can also sync.
func (g *Groups) membersLimit(j *Join) int {
	return g.recordLimit(j.Group, j.ProtocolType) - g.BatchLimit()/4
}

// fitsRecord reports whether a group's record can hold the given assignment of each member.
func (g *Groups) fitsRecord(gr *group, assignment func(*member) []byte) bool {
	size := gr.size
	for m := range gr.members.all() {
		size += len(assignment(m))
	}
	return size <= g.recordLimit(gr.name, gr.protocolType)
}

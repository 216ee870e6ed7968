package classic

import (
	"bytes"
	"encoding/binary"
	"maps"
)

// consumer is the protocol type of Kafka consumers, the only one whose metadata is parsed.
const consumer = "consumer"

// subscription is the set of topics to which a group subscribes. nil means unknown, and matches
// every topic.
type subscription map[string]struct{}

func (s subscription) has(topic string) bool {
	_, ok := s[topic]
	return ok || s == nil
}

// subscription returns the union of the members' subscriptions.
func (gr *group) subscription() subscription {
	all := subscription{}
	var previous []byte // most members repeat these topics
	for m := range gr.members.all() {
		metadata := m.metadata(gr.protocol)
		if previous != nil && bytes.HasPrefix(metadata, previous) {
			continue
		}
		if previous = all.read(metadata); previous == nil || gr.protocolType != consumer {
			return nil
		}
	}
	return all
}

// read adds the topics in a member's metadata. Every version starts with the version and an array
// of topic names. It returns that prefix, or nil if it is malformed.
func (s subscription) read(metadata []byte) []byte {
	if len(metadata) < 6 || int16(binary.BigEndian.Uint16(metadata)) < 0 {
		return nil
	}
	count, rest := binary.BigEndian.Uint32(metadata[2:]), metadata[6:]
	for range count {
		if len(rest) < 2 {
			return nil
		}
		size := int(binary.BigEndian.Uint16(rest))
		if rest = rest[2:]; size > len(rest) {
			return nil
		}
		if _, ok := s[string(rest[:size])]; !ok {
			s[string(rest[:size])] = struct{}{}
		}
		rest = rest[size:]
	}
	return metadata[:len(metadata)-len(rest)]
}

// sameSubscription reports whether a and b subscribe to the same topics. It ignores the rest of a
// consumer's metadata, such as owned partitions, which changes on every restart.
func sameSubscription(protocolType string, a, b []byte) bool {
	before, after := subscription{}, subscription{}
	if protocolType == consumer && before.read(a) != nil && after.read(b) != nil {
		return maps.Equal(before, after)
	}
	return bytes.Equal(a, b)
}

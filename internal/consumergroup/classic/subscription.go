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
	for m := range gr.members.all() {
		if gr.protocolType != consumer || !all.read(m.metadata(gr.protocol)) {
			return nil
		}
	}
	return all
}

// read adds the topics in a member's metadata. Every version starts with the version and an array
// of topic names.
func (s subscription) read(metadata []byte) bool {
	if len(metadata) < 6 || int16(binary.BigEndian.Uint16(metadata)) < 0 {
		return false
	}
	count, rest := binary.BigEndian.Uint32(metadata[2:]), metadata[6:]
	for range count {
		if len(rest) < 2 {
			return false
		}
		size := int(binary.BigEndian.Uint16(rest))
		if rest = rest[2:]; size > len(rest) {
			return false
		}
		if _, ok := s[string(rest[:size])]; !ok {
			s[string(rest[:size])] = struct{}{}
		}
		rest = rest[size:]
	}
	return true
}

// sameSubscription reports whether a and b subscribe to the same topics. It ignores the rest of a
// consumer's metadata, such as owned partitions, which changes on every restart.
func sameSubscription(protocolType string, a, b []byte) bool {
	before, after := subscription{}, subscription{}
	if protocolType == consumer && before.read(a) && after.read(b) {
		return maps.Equal(before, after)
	}
	return bytes.Equal(a, b)
}

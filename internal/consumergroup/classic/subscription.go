package classic

import (
	"bytes"
	"encoding/binary"
	"maps"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Subscription returns the union of the members' subscriptions.
func (gr *group) Subscription() store.Subscription {
	all := store.Subscription{}
	var previous []byte // most members repeat these topics
	for m := range gr.members.all() {
		metadata := m.metadata(gr.protocol)
		if previous != nil && bytes.HasPrefix(metadata, previous) {
			continue
		}
		if previous = readTopics(all, metadata); previous == nil || gr.protocolType != store.ConsumerProtocolType {
			return nil
		}
	}
	return all
}

// readTopics adds the topics in a member's metadata to s. Every version starts with the version and
// an array of topic names. It returns that prefix, or nil if it is malformed.
func readTopics(s store.Subscription, metadata []byte) []byte {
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
	before, after := store.Subscription{}, store.Subscription{}
	if protocolType == store.ConsumerProtocolType && readTopics(before, a) != nil && readTopics(after, b) != nil {
		return maps.Equal(before, after)
	}
	return bytes.Equal(a, b)
}

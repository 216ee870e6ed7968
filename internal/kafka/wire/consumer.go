package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// Classic consumers embed these messages as bytes in JoinGroup and SyncGroup, where Measure does not
// see their arrays. The layouts begin after the version, and end with the last array.
var (
	subscriptionLayout = layout{
		entries[string](text), blob,
		entries[kmsg.ConsumerMemberMetadataOwnedPartition](text, details[int32](fixed(4))).from(1),
	}
	assignmentLayout = layout{entries[kmsg.ConsumerMemberAssignmentTopic](text, details[int32](fixed(4)))}
)

// DecodeSubscription decodes b. It returns false, without allocating, if b exceeds the limits of a
// request, and also if b is malformed.
func DecodeSubscription(b []byte, into *kmsg.ConsumerMemberMetadata) bool {
	return withinLimits(b, subscriptionLayout) && into.ReadFrom(b) == nil
}

// DecodeAssignment is like DecodeSubscription.
func DecodeAssignment(b []byte, into *kmsg.ConsumerMemberAssignment) bool {
	return withinLimits(b, assignmentLayout) && into.ReadFrom(b) == nil
}

func withinLimits(b []byte, l layout) bool {
	s := scanner{reader: reader{src: b}}
	s.version = s.int16()
	s.fields(l)
	return !s.bad && s.size.Entries <= EntriesMax && s.size.Details <= DetailsMax
}

package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// keepOffsetsTag is an empty OnceMQ tagged field of an AlterShareGroupOffsets request.
const keepOffsetsTag = 20330

// KeepOffsets makes req apply only to the partitions in which the group has no start offset. The
// group may then have members. The cluster must have version 5, because other brokers ignore the
// field and replace all offsets.
func KeepOffsets(req *kmsg.AlterShareGroupOffsetsRequest) { req.UnknownTags.Set(keepOffsetsTag, nil) }

// KeepsOffsets reports whether req has passed through KeepOffsets.
func KeepsOffsets(req *kmsg.AlterShareGroupOffsetsRequest) bool {
	return hasTag(&req.UnknownTags, keepOffsetsTag)
}

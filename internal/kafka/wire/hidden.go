package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// hiddenTag is an empty tagged field of OnceMQ. It says that a response leaves out items which the
// client may not describe, but not which or how many.
//
// A Metadata, ListGroups or ListTransactions response has it only if its request does. A group in an
// OffsetFetch or DescribeShareGroupOffsets response has it unasked, because franz-go drops the tagged
// fields of the requests that it routes.
const hiddenTag = 20380

// HiddenBytes is what SetHidden adds to a message.
const HiddenBytes = 4

// SetHidden makes a request ask whether items are hidden, or a response say that they are.
func SetHidden(tags *kmsg.Tags) { tags.Set(hiddenTag, nil) }

// HasHidden reports whether tags have passed through SetHidden.
func HasHidden(tags *kmsg.Tags) bool { return hasTag(tags, hiddenTag) }

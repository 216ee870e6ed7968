package wire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// idleTag is a OnceMQ tagged field. In a ListGroups or DescribeGroups request it is empty, and a
// consumer group of the response then has its idle time in it. In a DeleteGroups request it holds
// the idle time below which a group is kept. The times are big-endian i64 milliseconds.
//
// Brokers report idle times only from cluster version 6. A client that has seen one therefore knows
// that no node ignores the condition of its DeleteGroups. franz-go drops the tagged fields of a
// request that it routes, so these must be sent to a chosen broker.
const idleTag = 20370

// IdleBytes is the most that SetIdle adds to a group.
const IdleBytes = 12

// RequestIdle makes a ListGroups or DescribeGroups request ask for idle times.
func RequestIdle(request *kmsg.Tags) { request.Set(idleTag, nil) }

// HasIdle reports whether a request has passed through RequestIdle or SetIdle.
func HasIdle(request *kmsg.Tags) bool {
	return hasTag(request, idleTag)
}

// SetIdle attaches a time to a group of a response or to a DeleteGroups request, unless the time is
// negative.
func SetIdle(tags *kmsg.Tags, idle time.Duration) {
	if idle >= 0 {
		tags.Set(idleTag, binary.BigEndian.AppendUint64(nil, uint64(idle.Milliseconds())))
	}
}

// Idle returns the time of SetIdle. ok is false if there is none, or if it is malformed.
func Idle(tags *kmsg.Tags) (_ time.Duration, ok bool) {
	b, _ := findTag(tags, idleTag)
	if len(b) != 8 {
		return 0, false
	}

	return time.Duration(min(binary.BigEndian.Uint64(b), uint64(millisMax))) * time.Millisecond, true
}

package store

import (
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// All groups of a Store share its limits. So that one principal cannot stop the groups of all others,
// each group's size counts for its owner, and small owners may exceed the limits.
//
// A group's owner is the first principal that has made it grow since the Store was loaded. The log
// does not record it. Groups without an owner count as those of one more principal.

const (
	// StateBytesMax limits the state of all groups on one partition of __consumer_offsets; above it
	// nothing may grow until some state is deleted. Above softLimitBytes, about 700,000 offsets, new
	// groups and offsets for new partitions are rejected, so that existing ones keep working.
	StateBytesMax  = 128 << 20
	softLimitBytes = StateBytesMax / 2
	// hardLimitBytes also stops small owners. Every owner is small again after a load.
	hardLimitBytes = StateBytesMax + softLimitBytes
	// groupBytes is the approximate size of an empty group.
	groupBytes = 1 << 10
)

// deliveriesBytesMax limits the deliveries of all positions. They do not count toward the other limits,
// so that a few large queues cannot stop the other groups of a standby or a restored cluster.
func (s *Store) deliveriesBytesMax() int {
	return int(max(s.settings.Memory.Deliveries(), share.DeliveriesBytesMax))
}

// usage says who holds a Store's state, in bytes.
type usage struct {
	byGroup, byOwner sharedlimit.Ledger[string]
	owners           map[string]string // of the groups in byGroup that have one
	caller           string            // see SetCaller
	rejections       []Rejection       // for TakeRejections
	deliveries       int               // of all positions, which the ledgers leave out
}

// Rejection is a request that a limit of all groups has stopped.
type Rejection struct {
	sharedlimit.Event
	LargestGroup string
}

// SetCaller names the principal whose request the next calls execute, or "" for none.
func (s *Store) SetCaller(principal string) { s.usage.caller = principal }

// Owner returns the principal for whom a group that is about to grow counts. If it has none yet,
// that is the caller.
func (s *Store) Owner(group string) string {
	u := &s.usage
	if owner := u.owners[group]; owner != "" || u.caller == "" {
		return owner
	}

	if held := u.byGroup.Held(group); held != 0 {
		u.byOwner.Add("", -held)
		u.byOwner.Add(u.caller, held)
		u.owners[group] = u.caller
	}
	return u.caller
}

// Account adds to the size of a group's LiveRecords, and to the memory that it uses beyond that.
// Both are in bytes and may be negative.
func (s *Store) Account(group string, records, memory int) {
	s.bytes += int64(records)
	bytes := int64(records + memory)
	if bytes == 0 {
		return
	}

	u := &s.usage
	u.byGroup.Add(group, bytes)
	u.byOwner.Add(u.owners[group], bytes)
	switch {
	case u.byGroup.Held(group) == 0:
		delete(u.owners, group)
	case bytes > 0:
		s.Owner(group)
	}
}

// accountOffset is Account for a change of an offset's record, of whose bytes some are deliveries.
func (s *Store) accountOffset(group string, record int64, deliveries int) {
	s.usage.deliveries += deliveries
	s.Account(group, int(record), -deliveries)
}

// Bytes returns the approximate total size of LiveRecords.
func (s *Store) Bytes() int64 { return s.bytes }

// StateBytes returns the approximate size of all groups.
func (s *Store) StateBytes() int64 { return s.usage.byGroup.Total() }

// Usage returns the size of all groups as a fraction of the limit for new groups and offsets.
func (s *Store) Usage() float64 { return float64(s.StateBytes()) / softLimitBytes }

// MayGrow reports whether the state limits allow a group to be created, or to grow by more bytes.
func (s *Store) MayGrow(group string, more int) bool {
	return s.fits(group, StateBytesMax-int64(more)) && (s.Has(group) || s.fits(group, softLimitBytes))
}

// fits reports whether the state has at most limit bytes, or the group's owner may exceed that. It
// notes a rejection otherwise.
func (s *Store) fits(group string, limit int64) bool {
	if s.StateBytes() <= limit {
		return true
	}

	owner := s.Owner(group)
	if s.StateBytes() <= hardLimitBytes && s.usage.byOwner.MayExceed(owner, softLimitBytes) {
		return true
	}
	s.NoteRejection(s.usage.byOwner.Rejection(sharedlimit.GroupState, owner))
	return false
}

// NoteRejection queues a rejection for TakeRejections, unless it repeats the latest one's limit.
func (s *Store) NoteRejection(e sharedlimit.Event) {
	u := &s.usage
	if n := len(u.rejections); n == 0 || u.rejections[n-1].Limit != e.Limit {
		group, _ := u.byGroup.Largest()
		u.rejections = append(u.rejections, Rejection{Event: e, LargestGroup: group})
	}
}

// TakeRejections returns and clears the rejections since the last call.
func (s *Store) TakeRejections() []Rejection {
	rejections := s.usage.rejections
	s.usage.rejections = nil
	return rejections
}

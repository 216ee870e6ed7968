package store

const (
	// NameMax limits a group ID, client ID, group.instance.id or protocol name, in bytes. A record
	// field holds 32,767 bytes, and a member ID is one of these names plus a suffix.
	NameMax = 16 << 10
	// RecordBytesMax limits the batch with the largest record of a group.
	RecordBytesMax = 32 << 20

	// StateBytesMax limits the state of all groups on one partition of __consumer_offsets; above it
	// nothing may grow until some state expires. Above softLimitBytes, about 700,000 offsets, new
	// groups and offsets for new partitions are rejected, so that existing ones keep working.
	StateBytesMax  = 128 << 20
	softLimitBytes = StateBytesMax / 2
	// groupBytes is the approximate size of an empty group.
	groupBytes = 1 << 10
)

// SetBatchLimit lowers BatchLimit to the size of the largest batch that the log accepts, in bytes.
func (s *Store) SetBatchLimit(bytes int) { s.batchLimit = min(bytes, RecordBytesMax) }

// BatchLimit returns the limit on a batch with one record, in bytes.
func (s *Store) BatchLimit() int { return s.batchLimit }

// Account adds to the size of the LiveRecords of all Members, and to the memory that they use
// beyond that. Both are in bytes and may be negative.
func (s *Store) Account(records, memory int) {
	s.bytes += int64(records)
	s.memberBytes += int64(memory)
}

// Bytes returns the approximate total size of LiveRecords.
func (s *Store) Bytes() int64 { return s.bytes }

// StateBytes returns the approximate size of all groups.
func (s *Store) StateBytes() int64 { return s.bytes + s.memberBytes + groupBytes*int64(len(s.groups)) }

// MayGrow reports whether the state limits allow a group to be created or to grow.
func (s *Store) MayGrow(group string) bool {
	return s.StateBytes() <= softLimitBytes || s.StateBytes() <= StateBytesMax && s.Has(group)
}

// CheckCommit validates the size of a whole OffsetCommit request with n offsets. Each of its
// records repeats the group ID, so with a very long one they would dwarf the request.
func CheckCommit(group string, n int) error {
	const ordinaryName, excessMax = 256, 4 << 20
	switch {
	case len(group) > NameMax:
		return ErrInvalidGroupID
	case int64(len(group)-ordinaryName)*int64(n) > excessMax:
		return ErrCommitTooLarge
	}
	return nil
}

// RecordBytes returns the approximate size of the record that commits c for a group.
func (c *Commit) RecordBytes(group string) int {
	return int(offsetBytes(group, c.Partition, offset{Offset: c.Offset}))
}

// Count returns the number of a group's members and committed offsets, in constant time.
func (s *Store) Count(group string) (members, offsets int) {
	if gr := s.groups[group]; gr != nil {
		return gr.members.Status().Members, gr.offsetCount
	}
	return 0, 0
}

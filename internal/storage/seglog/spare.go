package seglog

// This file frees the disk space that a segment holds beyond its end.
//
// Buffers and direct writes reserve such space, and XFS adds its own when a file grows, up to the
// file's size again. XFS takes its part back from an idle file after some minutes, but never from a
// file that has had a reservation. A truncation to the end of the entries frees both.

// freeSpareSpace frees the space beyond the ends of the segment's files, which must be durable.
//
// It changes no byte, so it needs no sync and ignores errors. If it fails or a crash undoes it, the
// next Open repeats it.
func (s *segment) freeSpareSpace() {
	_ = s.file.Truncate(s.tail.position)
	_ = s.idx.Truncate(int64(s.indexed()) * recordSize)
}

// hasSpareSpace reports whether the segment file takes clearly more space than its entries need.
// The tolerance is for the blocks in which a file system lists the file's extents.
func (s *segment) hasSpareSpace() bool {
	allocated, err := s.file.Allocated()
	return err == nil && allocated > s.tail.position+s.tail.position/64+2*pageBytes
}

// endsInZeros reports whether the segment file goes on after its entries, as it does after direct
// writes.
func (s *segment) endsInZeros() bool {
	size, err := s.file.Size()
	return err == nil && size > s.tail.position
}

// freeSpareSpace frees what a crash or an earlier release has left in the sealed segments, and the space
// ahead of direct writes in the active one. It skips the others, because a truncated file is synced
// before its handle is closed.
func (r *recovery) freeSpareSpace() error {
	last := len(r.segments) - 1
	for _, s := range r.segments[:last] {
		if s.hasSpareSpace() || s.endsInZeros() {
			s.freeSpareSpace()
		}
	}

	if s := r.segments[last]; s.endsInZeros() {
		_ = s.file.Truncate(s.tail.position) // as for a sealed one
	}
	return nil
}

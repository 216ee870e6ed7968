package seglog

// This file frees the disk space that a sealed segment holds beyond its end.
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

// freeSpareSpace frees what a crash or an earlier release has left in the sealed segments. It skips
// the others, because a truncated file is synced before its handle is closed.
func (r *recovery) freeSpareSpace() error {
	for _, s := range r.segments[:len(r.segments)-1] {
		if s.hasSpareSpace() {
			s.freeSpareSpace()
		}
	}
	return nil
}

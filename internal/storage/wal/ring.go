package wal

import "slices"

const (
	// A WAL has filesPerLimit files, unless their size would be outside these bounds.
	filesPerLimit              = 8
	minFileBytes, maxFileBytes = 2 * BlockBytes, 4 << 20
)

// Layout is what a reader must know besides the files. The zero value means that there is no WAL.
type Layout struct {
	Salt      Salt
	Start     Sequence // earlier frames are obsolete
	Files     uint32
	FileBytes uint32
}

// Valid reports whether a Ring with files can have the layout.
func (l Layout) Valid() bool {
	return l.Files > 0 && l.Start > 0 && l.FileBytes >= minFileBytes && l.FileBytes <= maxFileBytes && l.FileBytes%BlockBytes == 0
}

// Slot is the place of one frame.
type Slot struct {
	Sequence Sequence
	File     int
	Position int64
}

// Ring assigns frames to files. It does no I/O and is not safe for concurrent use.
type Ring struct {
	layout   Layout // as recorded durably
	maxFiles int
	newest   []Sequence // the last frame of each file, or 0
	next     Slot       // File is -1 before the first frame
}

// NewRing returns a Ring without files, for files of at most limit bytes in total. It returns nil
// if that is too little for two files.
func NewRing(salt Salt, limit int64) *Ring {
	fileBytes := min(max(limit/filesPerLimit/BlockBytes*BlockBytes, minFileBytes), maxFileBytes)
	if limit < 2*fileBytes {
		return nil
	}
	return &Ring{
		layout:   Layout{Salt: salt, Start: 1, FileBytes: uint32(fileBytes)},
		maxFiles: int(limit / fileBytes),
		next:     Slot{Sequence: 1, File: -1, Position: fileBytes},
	}
}

// Layout returns the last layout that was passed to Recorded, or one without files.
func (r *Ring) Layout() Layout { return r.layout }

// Recorded reports that a layout with more files or a later start is durable.
func (r *Ring) Recorded(l Layout) {
	r.layout = l
	r.newest = append(r.newest, make([]Sequence, int(l.Files)-len(r.newest))...)
}

// Next returns the sequence of the next frame.
func (r *Ring) Next() Sequence { return r.next.Sequence }

// Limit returns the bytes of all files that the ring may have.
func (r *Ring) Limit() int64 { return int64(r.maxFiles) * r.fileBytes() }

// Room returns the most bytes that the next frame may have if it needs at least atLeast, or 0 if no
// file has space for that.
func (r *Ring) Room(atLeast int64) int64 {
	room := min(r.fileBytes()-r.next.Position, MaxFrameBytes)
	if room < atLeast && r.freeFile() >= 0 {
		room = min(r.fileBytes(), MaxFrameBytes)
	}
	if room < atLeast {
		return 0
	}
	return room
}

// Take returns the slot for a frame whose size Room has allowed.
func (r *Ring) Take(frameBytes int64) Slot {
	if r.next.Position+frameBytes > r.fileBytes() {
		r.next.File, r.next.Position = r.freeFile(), 0
	}
	slot := r.next
	r.newest[slot.File] = slot.Sequence
	r.next.Sequence++
	r.next.Position += frameBytes
	return slot
}

// FullBytes returns the size of the files, other than the one being written, that have a frame at
// or after from.
func (r *Ring) FullBytes(from Sequence) (bytes int64) {
	for file, newest := range r.newest {
		if newest >= from && file != r.next.File {
			bytes += r.fileBytes()
		}
	}
	return bytes
}

// WantsFile reports whether the ring may grow, and has no file to follow the one being written.
func (r *Ring) WantsFile() bool {
	return len(r.newest) < r.maxFiles && r.FullBytes(r.layout.Start) >= int64(len(r.newest)-1)*r.fileBytes()
}

// freeFile returns a file that has only obsolete frames (invariant 3), or -1.
func (r *Ring) freeFile() int {
	return slices.IndexFunc(r.newest, func(newest Sequence) bool { return newest < r.layout.Start })
}

func (r *Ring) fileBytes() int64 { return int64(r.layout.FileBytes) }

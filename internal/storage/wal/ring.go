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
	validSize := l.FileBytes >= minFileBytes && l.FileBytes <= maxFileBytes && l.FileBytes%BlockBytes == 0
	return l.Files > 0 && l.Start > 0 && validSize
}

// Slot is the place of one frame.
type Slot struct {
	Sequence Sequence
	File     int
	Position int64
	// Overlap is the number of frames directly before it that may not be durable when it begins.
	Overlap int
}

// durable returns the last frame that was durable, with all before it, when this one began.
func (s Slot) durable() Sequence { return s.Sequence - 1 - Sequence(s.Overlap) }

// Ring assigns frames to files. It does no I/O and is not safe for concurrent use.
type Ring struct {
	layout   Layout // as recorded durably
	maxFiles int
	newest   []Sequence // the last frame of each file, or 0
	next     Slot       // File is -1 while no file is being written
	unerased []int      // the files that RequestErase has found with frames, until their BeginErase
	erasing  int        // the file between BeginErase and EndErase, or -1
}

// NewRing returns a Ring without files, for files of at most limit bytes in total. It returns nil
// if that is too little for two files.
func NewRing(salt Salt, limit int64) *Ring {
	fileBytes := min(max(limit/filesPerLimit/BlockBytes*BlockBytes, minFileBytes), maxFileBytes)
	if limit < 2*fileBytes {
		return nil
	}

	// The position is that of a full file, so the first frame looks for a free one.
	return &Ring{
		layout:   Layout{Salt: salt, Start: 1, FileBytes: uint32(fileBytes)},
		maxFiles: int(limit / fileBytes),
		next:     Slot{Sequence: 1, File: -1, Position: fileBytes},
		erasing:  -1,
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
	// A frame never spans files. It takes the rest of the current one, or starts a free one.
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
		r.next.File = r.freeFile()
		r.next.Position = 0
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

// freeFile returns a file that has only obsolete frames, or -1. It prefers one that does not wait
// to be erased.
func (r *Ring) freeFile() int {
	found := -1
	for file := range r.newest {
		if !r.isFree(file) {
			continue
		}
		found = file
		if !slices.Contains(r.unerased, file) {
			break
		}
	}
	return found
}

func (r *Ring) isFree(file int) bool { return r.newest[file] < r.layout.Start && file != r.erasing }

// RequestErase makes BeginErase return each file that has frames, once they are obsolete.
func (r *Ring) RequestErase() {
	for file, newest := range r.newest {
		if newest > 0 && file != r.erasing && !slices.Contains(r.unerased, file) {
			r.unerased = append(r.unerased, file)
		}
	}
}

// BeginErase returns a file to erase, which gets no frame until EndErase. There is one such file at
// a time. Call it after each change of the Ring, and not between Room and Take.
func (r *Ring) BeginErase() (file int, ok bool) {
	if len(r.unerased) == 0 || r.erasing >= 0 {
		return 0, false
	}

	// Occasional frames would keep the file being written from ever becoming obsolete. So it is left
	// once an erased file can follow it, or if there is no other.
	if current := r.next.File; slices.Contains(r.unerased, current) {
		free := r.freeFile()
		if r.isFree(current) || len(r.newest) == 1 || free >= 0 && !slices.Contains(r.unerased, free) {
			r.next.File = -1
			r.next.Position = r.fileBytes()
		}
	}

	at := slices.IndexFunc(r.unerased, r.isFree)
	if at < 0 {
		return 0, false
	}
	r.erasing = r.unerased[at]
	r.unerased = slices.Delete(r.unerased, at, at+1)
	return r.erasing, true
}

// EndErase frees the file of BeginErase. Unless it was erased, the next RequestErase includes it.
func (r *Ring) EndErase(erased bool) {
	if erased {
		r.newest[r.erasing] = 0
	}
	r.erasing = -1
}

func (r *Ring) fileBytes() int64 { return int64(r.layout.FileBytes) }

package wal

import "time"

const (
	// MaxFramesInFlight limits the frames that are written at the same time. A record then waits for
	// at most an eighth of a sync before its own begins.
	MaxFramesInFlight = 8
	// On a disk that is faster than slowSync, the wait is too short to be worth more writes.
	slowSync = time.Millisecond
	// framesPerGrowth is how many frames must fill the window, at no loss of speed, before it grows.
	framesPerGrowth = 16
)

// Window decides how many frames may be in flight, from the time that they take. The zero value
// allows one. It is not safe for concurrent use.
//
// A network disk takes 5 ms for a sync, whether it has one or eight. A hard disk, or a volume at its
// limit of operations, takes them in turns: each of eight frames would need 40 ms. So the window
// grows while overlapping frames are about as fast as a frame alone, and shrinks when they are not.
type Window struct {
	extra int           // frames beyond the first
	alone time.Duration // moving average of the time of a frame that waits for no other
	good  int           // frames toward framesPerGrowth
	// Frames before shrunkAt began before the window last shrank, so one pause shrinks it only once.
	shrunkAt Sequence
}

// Size returns the number of frames that may be in flight, from 1 to MaxFramesInFlight.
func (w *Window) Size() int { return 1 + w.extra }

// Observe records how long the frame in a slot took. next is the first frame that has not begun.
func (w *Window) Observe(slot Slot, took time.Duration, next Sequence) {
	if slot.Overlap == 0 || took < w.alone {
		w.alone += (took - w.alone) / 4
	}
	switch {
	case w.alone < slowSync:
		w.extra, w.good = 0, 0
	case slot.Overlap > 0 && took > w.alone*3/2:
		if slot.Sequence >= w.shrunkAt {
			w.extra, w.good, w.shrunkAt = max(w.extra-1, 0), 0, next
		}
	case slot.Overlap >= w.extra && w.Size() < MaxFramesInFlight:
		if w.good++; w.good == framesPerGrowth {
			w.extra, w.good = w.extra+1, 0
		}
	}
}

package wal

import "time"

const (
	// MaxFramesInFlight limits the frames that are written at the same time.
	MaxFramesInFlight = 8
	// On a disk that is faster than slowSync, the wait is too short to be worth more writes.
	slowSync = time.Millisecond

	// An overlapping frame scores 1, or slowScore if it takes half as long again as a frame alone.
	// So the window shrinks if more than a quarter of them do, which jitter alone does not cause.
	slowScore, shrinkScore, growScore = -3, -6, 24
)

// Window decides how many frames may be in flight, from the time that they take. The zero value
// allows one. It is not safe for concurrent use.
//
// A network disk takes 5 ms for a sync, whether it has one or eight. A hard disk, or a volume at
// its limit of operations, takes them in turns: each of eight frames would need 40 ms. So the
// window grows while overlapping frames are about as fast as a frame alone, and otherwise shrinks.
type Window struct {
	extra int           // frames beyond the first
	alone time.Duration // moving average of the time of a frame that overlaps no earlier one
	score int
	// The frames before shrunkAt began in a larger window, and say nothing about this one.
	shrunkAt Sequence
}

// Size returns the number of frames that may be in flight, from 1 to MaxFramesInFlight.
func (w *Window) Size() int { return 1 + w.extra }

// Spacing returns how long after the newest of the frames in flight the next should begin. Frames
// that began together would end together, and the records in between would wait for a whole sync.
// Half of the window needs no spacing, so that a light load never waits.
func (w *Window) Spacing(inFlight int) time.Duration {
	if 2*inFlight < w.Size() {
		return 0
	}
	return w.alone / time.Duration(w.Size())
}

// Observe records how long the frame in a slot took. next is the first frame that has not begun.
func (w *Window) Observe(slot Slot, took time.Duration, next Sequence) {
	// The sample is capped, so that a pause of the machine counts little.
	if slot.Overlap == 0 {
		w.alone += (min(took, 2*w.alone+slowSync) - w.alone) / 8
	}

	switch {
	case w.alone < slowSync:
		// The disk is too fast for overlapping to pay.
		w.extra = 0
		w.score = 0

	case slot.Sequence < w.shrunkAt:
		// The frame began in a larger window.

	case slot.Overlap > 0 && took > w.alone*3/2:
		w.score += slowScore
		if w.score <= shrinkScore {
			w.extra = max(w.extra-1, 0)
			w.score = 0
			w.shrunkAt = next
		}

	case slot.Overlap > 0 || w.extra == 0:
		// The window grows only if this frame has filled it.
		w.score = min(w.score+1, growScore)
		if w.score == growScore && slot.Overlap >= w.extra && w.Size() < MaxFramesInFlight {
			w.extra++
			w.score = 0
		}
	}
}

package cleaning

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// The size of new prefix files. It is below the maximum only on a disk without room for two.
	prefixFileBytesMin, prefixFileBytesMax = 64 << 10, 64 << 20
	// A pass yields the CPU after each step of at most cleanStepBytes. Under a rate limit a step
	// also takes at most 1/cleanStepsPerSecond, so that a closing replica never waits long.
	cleanStepBytes, cleanStepsPerSecond = 256 << 10, 20
	// After at least workBeforeRest a pass rests as long as it has worked, up to restMax. A pass
	// that saturated the disk or a CPU would make produce requests queue for it.
	workBeforeRest, restMax = 2 * time.Millisecond, 100 * time.Millisecond
	// A pass leaves a part of its room to other writes, and at least a part of the free space
	// floor. The files that a failed pass has published stay, so a part of the room alone would
	// shrink with every retry.
	roomKeptDivisor, freeSpaceFloorDivisor = 8, 4
	// stepCostMax limits the time that a step is charged under the rate limit. Only a step that was
	// sized before the rate was lowered can cost more.
	stepCostMax = time.Second
)

// Disk is the part of a diskspace.Monitor that a Pace uses.
type Disk interface {
	Full() bool
	Room() int64
	Headroom() int64
	Floor() int64
	Claim(bytes int64) bool
	Spend(bytes int64) (full bool)
}

// Pace keeps one cleaner pass, erasure or key merge from saturating or filling the disk.
type Pace struct {
	disk Disk
	// room is roomForPass at the start, of which kept is left to other writes.
	room, kept int64
	rested     time.Time
}

// NewPace returns the Pace of work that starts now.
func NewPace(disk Disk) *Pace {
	room := max(roomForPass(disk), 0)
	return &Pace{
		disk:   disk,
		room:   room,
		kept:   max(room/roomKeptDivisor, disk.Floor()/freeSpaceFloorDivisor),
		rested: monotonic.Now(),
	}
}

// Step claims the space for written bytes, and rests if that is due and ctx has not ended. Its only
// error is vfs.ErrDiskFull.
func (p *Pace) Step(ctx context.Context, written int64) error {
	if written != 0 {
		if roomForPass(p.disk)-written < p.kept || !p.disk.Claim(written) {
			return fmt.Errorf("no room for a rewritten file: %w", vfs.ErrDiskFull)
		}
		p.disk.Spend(written)
	}

	if worked := monotonic.Since(p.rested); worked >= workBeforeRest {
		pause(ctx, min(worked, restMax))
		p.rested = monotonic.Now()
	}
	return nil
}

// fileBytes returns the size of the prefix files that a pass is to write.
func (p *Pace) fileBytes() int64 {
	return min(max((p.room-p.kept)/2, prefixFileBytesMin), prefixFileBytesMax)
}

// roomForPass returns the bytes that passes may write.
func roomForPass(disk Disk) int64 {
	// Below the low-water mark, passes may be the only way to free space. They may then go on to
	// the free space floor, but never touch a released reserve.
	if disk.Full() {
		return disk.Headroom()
	}

	// They never take the disk there themselves, which would stop all producers.
	return min(disk.Room(), disk.Headroom())
}

// rateLimit keeps the I/O of all passes together within a rate.
type rateLimit struct {
	mu        sync.Mutex
	paidUntil time.Time // when the rate allows the I/O so far
}

// wait charges a step, and waits until it is within a rate in bytes per second, or ctx ends.
func (l *rateLimit) wait(ctx context.Context, bytes int, rate int64) {
	if rate == settings.Unthrottled {
		return
	}
	cost := min(time.Duration(bytes)*time.Second/time.Duration(rate), stepCostMax)
	now := monotonic.Now()

	l.mu.Lock()
	if earliest := now.Add(-time.Second / cleanStepsPerSecond); l.paidUntil.Before(earliest) {
		l.paidUntil = earliest // idle time gives credit for at most one step
	}
	l.paidUntil = l.paidUntil.Add(cost)
	delay := l.paidUntil.Sub(now)
	l.mu.Unlock()

	if delay > 0 {
		pause(ctx, delay)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

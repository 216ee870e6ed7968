package cleaning

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// fakeDisk has room bytes above its low-water mark, and headroom above its free space floor.
type fakeDisk struct{ room, headroom, floor int64 }

func (d *fakeDisk) Full() bool             { return d.room < 0 }
func (d *fakeDisk) Room() int64            { return d.room }
func (d *fakeDisk) Headroom() int64        { return d.headroom }
func (d *fakeDisk) Floor() int64           { return d.floor }
func (d *fakeDisk) Claim(bytes int64) bool { return bytes <= d.headroom }

func (d *fakeDisk) Spend(bytes int64) bool {
	d.room -= bytes
	d.headroom -= bytes
	return d.Full()
}

func TestPassLeavesRoomForOtherWrites(t *testing.T) {
	for name, test := range map[string]struct {
		disk     fakeDisk
		writable int64
	}{
		"above the low-water mark": {fakeDisk{room: 80, headroom: 800}, 70},
		"below the low-water mark": {fakeDisk{room: -1, headroom: 800}, 700},
		"near the floor":           {fakeDisk{room: -1, headroom: 80, floor: 200}, 30},
	} {
		synctest.Test(t, func(t *testing.T) {
			pace := NewPace(&test.disk)
			if err := pace.Step(t.Context(), test.writable); err != nil {
				t.Errorf("%s: writing %d bytes: %v", name, test.writable, err)
			}
			if err := pace.Step(t.Context(), 1); !errors.Is(err, vfs.ErrDiskFull) {
				t.Errorf("%s: one more byte: %v, want a full disk", name, err)
			}
		})
	}
}

func TestPassRestsAsLongAsItHasWorked(t *testing.T) {
	rests := map[time.Duration]time.Duration{workBeforeRest / 2: 0, restMax / 2: restMax / 2, time.Hour: restMax}
	for worked, want := range rests {
		synctest.Test(t, func(t *testing.T) {
			pace := NewPace(&fakeDisk{})
			time.Sleep(worked)

			began := time.Now()
			if err := pace.Step(t.Context(), 0); err != nil || time.Since(began) != want {
				t.Errorf("after %v of work: rested %v, %v, want %v", worked, time.Since(began), err, want)
			}
		})
	}
}

// timeSteps returns how long concurrent passes take for a number of steps each, at 1000 bytes per
// second.
func timeSteps(t *testing.T, passes, steps, stepBytes int) time.Duration {
	v := settings.Defaults().With(map[string]string{"log.cleaner.io.max.bytes.per.second": "1000"})
	c := New(Config{Settings: func() *settings.Values { return &v }})
	defer c.Close()

	began := time.Now()
	var running sync.WaitGroup
	for range passes {
		running.Go(func() {
			pace := NewPace(&fakeDisk{})
			for range steps {
				if err := c.step(t.Context(), pace, stepBytes, 0); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	return time.Since(began)
}

func TestPassesShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if took := timeSteps(t, 2, 100, 50); took.Round(time.Second) != 10*time.Second {
			t.Errorf("10,000 bytes took %v, want 10s", took)
		}
	})
}

// A step that was sized for a higher rate must not stop all passes, and the closing of its replica,
// for as long as it would take at the new rate.
func TestLoweredCleanerRateLeavesNoDebt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if took := timeSteps(t, 1, 1, cleanStepBytes); took > time.Second {
			t.Errorf("the step took %v", took)
		}
	})
}

package cleaning

import (
	"errors"
	"testing"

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
		room := NewRoom(&test.disk)
		if err := room.Claim(test.writable); err != nil {
			t.Errorf("%s: writing %d bytes: %v", name, test.writable, err)
		}
		if err := room.Claim(1); !errors.Is(err, vfs.ErrDiskFull) {
			t.Errorf("%s: one more byte: %v, want a full disk", name, err)
		}
	}
}

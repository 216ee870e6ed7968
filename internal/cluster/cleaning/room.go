package cleaning

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// The size of new prefix files. It is below the maximum only on a disk without room for two.
	prefixFileBytesMin, prefixFileBytesMax = 64 << 10, 64 << 20
	// A pass leaves a part of its room to other writes, and at least a part of the free space
	// floor. The files that a failed pass has published stay, so a part of the room alone would
	// shrink with every retry.
	roomKeptDivisor, freeSpaceFloorDivisor = 8, 4
)

// Disk is the part of a diskspace.Monitor that a Room uses.
type Disk interface {
	Full() bool
	Room() int64
	Headroom() int64
	Floor() int64
	Claim(bytes int64) bool
	Spend(bytes int64) (full bool)
}

// Room keeps one cleaner pass, erasure or key merge from filling the disk.
type Room struct {
	disk Disk
	// room is roomForPass at the start, of which kept is left to other writes.
	room, kept int64
}

// NewRoom returns the Room of work that starts now.
func NewRoom(disk Disk) *Room {
	room := max(roomForPass(disk), 0)
	return &Room{disk: disk, room: room, kept: max(room/roomKeptDivisor, disk.Floor()/freeSpaceFloorDivisor)}
}

// Claim claims the space for bytes that are about to be written. Its only error is vfs.ErrDiskFull.
func (r *Room) Claim(bytes int64) error {
	if bytes == 0 {
		return nil
	}
	if roomForPass(r.disk)-bytes < r.kept || !r.disk.Claim(bytes) {
		return fmt.Errorf("no room for a rewritten file: %w", vfs.ErrDiskFull)
	}
	r.disk.Spend(bytes)
	return nil
}

// fileBytes returns the size of the prefix files that a pass is to write.
func (r *Room) fileBytes() int64 {
	return min(max((r.room-r.kept)/2, prefixFileBytesMin), prefixFileBytesMax)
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

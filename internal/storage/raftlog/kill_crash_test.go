package raftlog

import (
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// killed is a script whose process crashed before an operation.
type killed struct {
	groupScript
	disk *memfs.FS
	op   errfs.Op
}

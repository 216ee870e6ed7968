package store

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CommitsByPartition is Commits for several partitions.
type CommitsByPartition map[Partition]*Commits

// Replay passes the next record of the log to the Commits of its partition, if there are any.
func (c CommitsByPartition) Replay(r Record) {
	var key kmsg.OffsetCommitKey
	if version := versionOf(r.Key); version < 0 || version > offsetKeyVersion || key.ReadFrom(r.Key) != nil {
		return
	}
	if commits, ok := c[Partition{key.Topic, key.Partition}]; ok {
		commits.Replay(r)
	}
}

package raftgroup

import (
	"errors"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// othersHave reports whether err is corruption in entry i, and other replicas have that entry
// because it is committed. The leader then stays online: the read has marked its log as Corrupt, so
// it transfers leadership, and its successor sends the entry.
//
// An uncommitted entry may have no other copy, and no follower could catch up to take over. Its
// loss takes the leader offline, which lets the others elect one of them.
func (c *Core) othersHave(i seglog.Index, err error) bool {
	_, corrupt := errors.AsType[*seglog.CorruptionError](err)
	return corrupt && i <= c.applied
}

// leaveToCatchUp stops Raft's reads for the followers that lack entry i, which is unreadable.
// Unlike Raft, catchUp backs off.
func (c *Core) leaveToCatchUp(i seglog.Index) {
	for k := range c.followers.peers {
		if v := &c.followers.peers[k]; v.id != uint64(c.id) && v.acked < i {
			c.fallBehind(v)
		}
	}
}

package bootstrap

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// A fork is a new cluster that runs on copies of another one's data directories. Its ID is derived
// from the original's and a name, so the copies agree on it without a connection. Only the identity
// file changes: the logs, the snapshots and the state file keep the ID with which they were created.

// Origin returns the cluster ID that the stored data carries. It is Cluster unless that is a fork.
func (i *Identity) Origin() [16]byte {
	r := i.read()
	return cmp.Or(r.Origin, r.Cluster)
}

// Forked reports whether the cluster is a fork.
func (i *Identity) Forked() bool { return i.read().Origin != metadata.ID{} }

// ForkID returns the cluster ID of the fork with a name, or the reason why there can be none.
func (i *Identity) ForkID(name string) ([16]byte, error) {
	if name == "" {
		return [16]byte{}, errors.New("a fork needs a name")
	}
	if i.Version() == metadata.Version1 { // its nodes cannot move to other addresses
		return [16]byte{}, errors.New("the directory has cluster version 1: start the original with this release, and copy it again")
	}
	origin := i.Origin()
	sum := sha256.Sum256(slices.Concat(origin[:], []byte(name)))
	return [16]byte(sum[:16]), nil
}

// Fork durably makes the directory of a stopped node part of the fork with a name. Repeating it has
// no further effect.
func (i *Identity) Fork(name string) error {
	id, err := i.ForkID(name)
	if err != nil {
		return err
	}
	origin := i.Origin()
	i.mu.Lock()
	defer i.mu.Unlock()
	next := *i.read()
	next.Cluster, next.Origin = id, origin
	return i.write(next)
}

package metadata

import (
	"cmp"
	"fmt"
	"slices"
)

// SavedTopic is what a backup keeps of the metadata of a deleted topic. Its JSON form is that of a
// topic in a snapshot, with the partitions as a restore places them.
type SavedTopic struct{ snapshotTopic }

// Saved returns what Undelete needs to bring the topic back.
func (t *Topic) Saved() SavedTopic {
	saved := t.snapshot()
	for i, p := range saved.Partitions {
		saved.Partitions[i] = p.restored()
	}
	return SavedTopic{saved}
}

// Undelete brings a deleted topic back under a name, with its ID, settings and Raft groups. Its
// replicas are on the RestoredNode, so the state is then good only for reading and for Restored. The
// error wraps ErrTopicExists or ErrInvalidName if the name cannot be used.
func (s *State) Undelete(saved SavedTopic, name string) error {
	if err := s.view.CheckNewTopic(name); err != nil {
		return err
	}
	if name != saved.Name && (CheckReserved(name) != nil || BlocksConflictsTopic(name)) {
		return fmt.Errorf("%w: %q is reserved for brokers", ErrInvalidName, name)
	}

	t := &Topic{
		Name:             name,
		ID:               saved.ID,
		Rules:            saved.Rules,
		ProducerIDFloor:  saved.ProducerIDFloor,
		Settings:         s.view.WithTopicDefaults(saved.Settings),
		SettingsRevision: saved.SettingsRevision,
	}
	deletions := s.snapshotDeletions()
	deletions.Deleted = slices.DeleteFunc(deletions.Deleted, func(d snapshotDeletion) bool { return d.ID == t.ID })
	for _, p := range saved.Partitions {
		if !deletions.removeGroup(p.Group) {
			return fmt.Errorf("the Raft group %d of topic %q was not deleted", p.Group, saved.Name)
		}
		t.Partitions = append(t.Partitions, Partition{Group: p.Group, Replicas: p.Replicas, placement: p.Placement})
	}

	s.view = s.view.with(t)
	s.partitions += len(t.Partitions)
	s.deletions = nil
	clear(s.deletedIDs)
	return s.addDeletions(&deletions)
}

// removeGroup takes a Raft group out of the deleted ranges, and reports whether it was in one.
func (b *snapshotDeletions) removeGroup(group uint64) bool {
	byLast := func(r snapshotGroupRange, group uint64) int { return cmp.Compare(r.Last, group) }
	i, _ := slices.BinarySearchFunc(b.DeletedGroups, group, byLast)
	if i == len(b.DeletedGroups) || b.DeletedGroups[i].First > group {
		return false
	}

	r := b.DeletedGroups[i]
	rest := []snapshotGroupRange{{First: r.First, Last: group - 1}, {First: group + 1, Last: r.Last}}
	rest = slices.DeleteFunc(rest, func(r snapshotGroupRange) bool { return r.First > r.Last })
	b.DeletedGroups = slices.Replace(b.DeletedGroups, i, i+1, rest...)
	return true
}

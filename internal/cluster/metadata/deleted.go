package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// DeletedNamesMax is the number of deletions whose topic name and ID are kept. With the longest
// names they take 3 MiB.
const DeletedNamesMax = 10_000

// deletion is the immutable record of a deleted topic.
type deletion struct {
	name string
	id   ID
	time int64 // milliseconds, by the proposer's clock
	// hadKeys means that the topic had idempotency keys. It is recorded from Version6.
	hadKeys bool
}

// deletions is a View's record of deleted topics.
type deletions struct {
	names index[*deletion] // latest deletion of each name, sorted by name
	// before is the latest time among evicted deletions, or 0 if there are none.
	before int64
	groups index[groupRange] // Raft groups of all deleted topics, ascending and merged
}

// groupRange is the Raft group IDs from first to last, inclusive.
type groupRange struct{ first, last uint64 }

// DeletedAt returns when a topic of this name was last deleted, in milliseconds by the proposer's
// wall clock, which may have been wrong. ok is false if there was no deletion. Beyond
// DeletedNamesMax the oldest deletions are evicted, and every unknown name then counts as deleted
// at the latest evicted time.
func (v *View) DeletedAt(name string) (ms int64, ok bool) {
	if p, found := v.deleted.findName(name); found {
		return v.deleted.names.at(p).time, true
	}
	return v.deleted.before, v.deleted.before > 0
}

// LastDeleted returns the ID of the latest deleted topic of this name. It is zero if there is none,
// or if its deletion was evicted.
func (v *View) LastDeleted(name string) ID {
	if p, found := v.deleted.findName(name); found {
		return v.deleted.names.at(p).id
	}
	return ID{}
}

// DeletedWithKeys reports whether the latest deleted topic of this name is known to have had
// idempotency keys.
func (v *View) DeletedWithKeys(name string) bool {
	p, found := v.deleted.findName(name)
	return found && v.deleted.names.at(p).hadKeys
}

// GroupDeleted reports whether a Raft group belonged to a deleted topic. It is false for a group
// that has not been allocated yet.
func (v *View) GroupDeleted(group uint64) bool {
	_, found := v.deleted.findGroup(group)
	return found
}

// findName returns the position of a name's latest deletion, or its insertion point.
func (d *deletions) findName(name string) (position, bool) {
	return d.names.find(func(entry *deletion) int { return strings.Compare(entry.name, name) })
}

// findGroup returns the position of the deleted range that contains group, or its insertion point.
func (d *deletions) findGroup(group uint64) (position, bool) {
	return d.groups.find(func(g groupRange) int {
		switch {
		case g.last < group:
			return -1
		case g.first > group:
			return 1
		}
		return 0
	})
}

// add records a deletion under its name, replacing an earlier one.
func (d *deletions) add(entry *deletion) {
	p, found := d.findName(entry.name)
	if found {
		d.names = d.names.removed(p)
		p, _ = d.findName(entry.name)
	}
	d.names = d.names.inserted(p, entry)
}

// drop evicts the oldest deletion and keeps only its time.
func (d *deletions) drop(oldest *deletion) {
	d.before = max(d.before, oldest.time)
	if p, found := d.findName(oldest.name); found && d.names.at(p) == oldest {
		d.names = d.names.removed(p)
	}
}

// addGroups records the Raft groups of a deleted topic.
func (d *deletions) addGroups(partitions []Partition) {
	run := groupRange{partitions[0].Group, partitions[0].Group}
	for _, p := range partitions[1:] {
		if p.Group != run.last+1 {
			d.addRun(run)
			run.first = p.Group
		}
		run.last = p.Group
	}
	d.addRun(run)
}

// addRun records a range of deleted Raft groups and merges it with adjacent ranges.
func (d *deletions) addRun(run groupRange) {
	if p, found := d.findGroup(run.first - 1); found {
		run.first = d.groups.at(p).first
		d.groups = d.groups.removed(p)
	}
	if p, found := d.findGroup(run.last + 1); found {
		run.last = d.groups.at(p).last
		d.groups = d.groups.removed(p)
	}
	p, _ := d.findGroup(run.first)
	d.groups = d.groups.inserted(p, run)
}

// snapshotDeletions is the part of a snapshot that records deleted topics.
type snapshotDeletions struct {
	Deleted       []snapshotDeletion   `json:"deleted"` // oldest first
	DeletedBefore int64                `json:"deleted_before"`
	DeletedGroups []snapshotGroupRange `json:"deleted_groups"`
}

type snapshotDeletion struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	Time int64  `json:"time"`

	HadKeys bool `json:"had_keys,omitempty"`
}

type snapshotGroupRange struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

func (b *snapshotDeletions) isEmpty() bool {
	return len(b.Deleted) == 0 && b.DeletedBefore == 0 && len(b.DeletedGroups) == 0
}

func (s *State) snapshotDeletions() snapshotDeletions {
	b := snapshotDeletions{
		Deleted:       make([]snapshotDeletion, len(s.deletions)),
		DeletedBefore: s.view.deleted.before,
		DeletedGroups: []snapshotGroupRange{}, // encodes as [], not null
	}
	for i, d := range s.deletions {
		b.Deleted[i] = snapshotDeletion{Name: d.name, ID: d.id, Time: d.time, HadKeys: d.hadKeys}
	}
	for _, g := range s.view.deleted.groups.all() {
		b.DeletedGroups = append(b.DeletedGroups, snapshotGroupRange{First: g.first, Last: g.last})
	}
	return b
}

// addDeletions validates and loads the deletions of a snapshot, after its topics. checkGroups
// validates the ranges.
func (s *State) addDeletions(b *snapshotDeletions) error {
	if len(b.Deleted) > DeletedNamesMax || b.DeletedBefore < 0 {
		return fmt.Errorf("invalid deletions: count %d, deleted_before %d", len(b.Deleted), b.DeletedBefore)
	}
	for _, d := range b.Deleted {
		if err := CheckTopicName(d.Name); err != nil {
			return fmt.Errorf("deleted topic: %w", err)
		}
		if _, exists := s.view.ByID(d.ID); exists || s.deletedIDs[d.ID] || d.ID == (ID{}) {
			return fmt.Errorf("deleted topic %q: ID %x is zero or not unique", d.Name, d.ID)
		}
		s.deletedIDs[d.ID] = true
		s.deletions = append(s.deletions, &deletion{name: d.Name, id: d.ID, time: d.Time, hadKeys: d.HadKeys})
	}
	names := slices.Clone(s.deletions)
	slices.SortStableFunc(names, func(a, b *deletion) int { return strings.Compare(a.name, b.name) })
	last := names[:0]
	for i, d := range names {
		if i == len(names)-1 || names[i+1].name != d.name {
			last = append(last, d)
		}
	}
	if !slices.IsSortedFunc(b.DeletedGroups, func(a, b snapshotGroupRange) int { return cmp.Compare(a.First, b.First) }) {
		return errors.New("deleted Raft groups are out of order")
	}
	deleted := make([]groupRange, len(b.DeletedGroups))
	for i, g := range b.DeletedGroups {
		deleted[i] = groupRange{g.First, g.Last}
	}
	s.view.deleted = deletions{names: newIndex(last), before: b.DeletedBefore, groups: newIndex(deleted)}
	return nil
}

package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// This file has the part of a restore that concerns the deleted topics in a backup.

// Undeletion asks Restore to bring a deleted topic back.
type Undeletion struct {
	// Topic is its name, or NAME@ID.
	Topic string
	// As is its name in the new cluster, unless it is empty.
	As string
}

// UndeletedTopic is a deleted topic that a restore brings back.
type UndeletedTopic struct {
	DeletedTopic
	As string `json:"restored_as"` // its name in the new cluster
	// LostGroups holds the groups whose offsets in the topic are not restored, because the backup
	// lacks their partition of __consumer_offsets.
	LostGroups []string `json:"groups_without_offsets,omitempty"`
}

// undelete moves the requested topics from the manifest's deleted ones to its logs and the metadata.
func (r *restorer) undelete() error {
	m := r.manifest
	for _, u := range r.Undelete {
		i, err := m.findDeleted(u.Topic)
		if err != nil {
			return err
		}
		t := m.Deleted[i]
		if !dedupe.SupportsRules(t.Topic.Rules) {
			return fmt.Errorf("%w: topic %s has rules version %d", ErrNewerFormat, &t, t.Topic.Rules)
		}

		name := cmp.Or(u.As, t.Topic.Name)
		if err := r.state.Undelete(t.Topic, name); err != nil {
			return fmt.Errorf("undelete %s: %w", &t, err)
		}
		for _, l := range t.Logs {
			l.Topic = name
			m.Logs = append(m.Logs, l)
		}
		m.Deleted = slices.Delete(m.Deleted, i, i+1)
		r.undeleted = append(r.undeleted, undeletedTopic{deletedTopic: t, name: name})

		// The other topics may have transactions from after its last copy.
		m.Torn = m.Torn || m.hasTransactions()
	}
	return nil
}

// undeletedTopic is a deleted topic with its name in the new cluster.
type undeletedTopic struct {
	deletedTopic
	name string
}

// findDeleted returns the index of the only deleted topic that a selector names.
func (m *manifest) findDeleted(selector string) (index int, _ error) {
	var found []string
	for i, t := range m.Deleted {
		if t.matches(selector) {
			found = append(found, t.String())
			index = i
		}
	}

	switch len(found) {
	case 0:
		return 0, fmt.Errorf("%w: %q", ErrNoSuchTopic, selector)
	case 1:
		return index, nil
	}
	return 0, fmt.Errorf("%d deleted topics were named %q; choose one of these, oldest first: %s", len(found), selector, strings.Join(found, ", "))
}

// offsetsLogOf returns the log in which a commit is restored, or nil if the backup lacks it.
func (r *restorer) offsetsLogOf(c store.SavedCommit) *storedLog {
	offsets, exists := r.state.View().ByName(metadata.OffsetsTopic)
	if !exists {
		return nil
	}

	index := coordination.PartitionOf(string(c.Group), len(offsets.Partitions))
	if l := r.logs[store.Partition{Topic: offsets.Name, Index: index}]; len(l.Segments) > 0 {
		return l.storedLog
	}
	return nil
}

// recommit appends the offsets of undeleted topics that belong in the log of c. They follow the
// tombstones that the deletion has caused.
func (r *restorer) recommit(c *commitReader) error {
	for _, t := range r.undeleted {
		for _, saved := range t.Commits {
			if r.offsetsLogOf(saved) != c.log {
				continue
			}

			record, committed, err := saved.Record(t.name)
			if err != nil {
				return fmt.Errorf("%w: %w", ErrNewerFormat, err)
			}
			c.commits.Replay(record)
			if err := c.append(record, committed); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *restorer) describeUndeleted() (described []UndeletedTopic) {
	for _, t := range r.undeleted {
		restorable := func(c store.SavedCommit) bool { return r.offsetsLogOf(c) != nil }
		lost := slices.DeleteFunc(slices.Clone(t.Commits), restorable)
		described = append(described, UndeletedTopic{DeletedTopic: t.describe(), As: t.name, LostGroups: groupsOf(lost)})
	}
	return described
}

// verifyDeleted reads all files of the deleted topics that the restore leaves out.
func (r *restorer) verifyDeleted(ctx context.Context) error {
	if err := r.backup.checkDeletedSizes(r.manifest.Deleted); err != nil {
		return err
	}

	for _, t := range r.manifest.Deleted {
		err := forEach(ctx, len(t.Logs), func(ctx context.Context, i int) error {
			return cmp.Or(r.backup.readLog(ctx, &t.Logs[i], r.Progress, discard{}), r.verifyPrefix(ctx, &t.Logs[i]))
		})
		if err != nil {
			return &DeletedTopicError{Topic: t.String(), err: err}
		}
	}
	return nil
}

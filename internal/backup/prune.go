package backup

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// PruneOptions configures Prune.
type PruneOptions struct {
	FS  vfs.FS
	Dir string
	// Topics selects deleted topics by name or by NAME@ID. If it is empty, all are selected.
	Topics []string
	// NoticedBefore, unless it is zero, spares the topics that a later run found deleted.
	NoticedBefore time.Time
	// DryRun only returns the result.
	DryRun bool
	// Confirm gets the selected topics, if there are any. After its error nothing is removed.
	Confirm func([]DeletedTopic) error
}

// Prune removes deleted topics from a backup for good. It returns those topics, and what the backup
// has without them. After an error or a crash the backup has either all of them or none, and the next
// call of Prune or Run removes any files that are left. The errors include ErrNoSuchTopic, ErrInUse,
// ErrNewerFormat, ErrCorrupt and those of the file system.
func Prune(o PruneOptions) (pruned []DeletedTopic, _ Summary, err error) {
	d := directory{o.FS, o.Dir}
	if err := d.checkIsBackup(); err != nil {
		return nil, Summary{}, err
	}
	held, err := lock(o.FS, o.Dir)
	if err != nil {
		return nil, Summary{}, err
	}
	defer func() { err = errors.Join(err, held.Close()) }()

	m, err := d.requireManifest()
	if err != nil {
		return nil, Summary{}, err
	}

	// An interrupted call may have left files of a topic that the manifest no longer lists. They must be
	// gone before an error says that the backup lacks the topic.
	if !o.DryRun {
		if err := d.fs.SyncDir(d.path); err != nil {
			return nil, Summary{}, err
		}
		if err := d.removeUnlisted(m); err != nil {
			return nil, Summary{}, err
		}
	}

	if pruned, err = m.prune(o.Topics, o.NoticedBefore); err != nil {
		return nil, Summary{}, err
	}
	if !o.DryRun && len(pruned) > 0 {
		if err := o.Confirm(pruned); err != nil {
			return nil, Summary{}, err
		}
		if err := d.replaceManifest(m); err != nil {
			return nil, Summary{}, err
		}
	}
	return pruned, m.summary(), nil
}

// prune removes the selected deleted topics from the manifest, and returns them.
func (m *manifest) prune(selectors []string, noticedBefore time.Time) ([]DeletedTopic, error) {
	for _, selector := range selectors {
		if !slices.ContainsFunc(m.Deleted, func(t deletedTopic) bool { return t.matches(selector) }) {
			return nil, fmt.Errorf("%w: %q", ErrNoSuchTopic, selector)
		}
	}

	var kept, pruned []deletedTopic
	for _, t := range m.Deleted {
		named := len(selectors) == 0 || slices.ContainsFunc(selectors, t.matches)
		if named && (noticedBefore.IsZero() || t.Noticed.Before(noticedBefore)) {
			pruned = append(pruned, t)
		} else {
			kept = append(kept, t)
		}
	}
	m.Deleted = kept
	m.Format = m.lowestFormat()
	return describeAll(pruned), nil
}

// replaceManifest commits a manifest that lists only durable files, and removes all others.
func (d directory) replaceManifest(m *manifest) error {
	if err := d.stageManifest(m); err != nil {
		return err
	}
	if err := d.commit(); err != nil {
		return err
	}
	if err := d.removeUnlisted(m); err != nil {
		return fmt.Errorf("the topics are pruned, but not all of their files were removed: %w", err)
	}
	return nil
}

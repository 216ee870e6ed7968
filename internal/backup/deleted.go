package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// This file keeps the topics that the cluster has deleted, since that may have been a mistake. Their
// logs stay as they were last downloaded. The cluster also forgets their settings and committed
// offsets, so the manifest takes those from the previous backup. Only Prune removes such a topic, and
// Restore leaves it out unless it is asked for (undelete.go).

// ErrNoSuchTopic means that a backup has no deleted topic of a name.
var ErrNoSuchTopic = errors.New("the backup has no such deleted topic")

// deletedTopic is what a backup keeps of a deleted topic.
type deletedTopic struct {
	Topic metadata.SavedTopic `json:"topic"`
	// Noticed is the result of noticedAt.
	Noticed time.Time           `json:"noticed"`
	Logs    []storedLog         `json:"logs"` // by partition
	Commits []store.SavedCommit `json:"commits,omitempty"`
}

// DeletedTopic describes a topic that the cluster has deleted, and that a backup keeps.
type DeletedTopic struct {
	Topic string `json:"topic"`
	// TopicID tells the topic from others that had its name.
	TopicID string `json:"topic_id"`
	// AsOf is the start of the last run that copied a partition of the topic. Later records may be missing.
	AsOf time.Time `json:"as_of"`
	// Noticed is the start of the run that found the topic deleted, or the time of the deletion by the
	// cluster's clock if that is later.
	Noticed        time.Time `json:"deletion_noticed"`
	PartitionCount int       `json:"partition_count"` // the number of partitions
	Records        int64     `json:"records"`         // the number of records
	Bytes          int64     `json:"bytes"`           // the size of its files
	Groups         []string  `json:"groups"`          // the groups whose offsets in it are kept
}

// String returns the selector that names only this topic.
func (t DeletedTopic) String() string { return t.Topic + "@" + t.TopicID }

func (t *deletedTopic) String() string {
	return t.Topic.Name + "@" + adminclient.FormatTopicID(t.Topic.ID)
}

// matches reports whether a selector, which is NAME or NAME@ID, names the topic.
func (t *deletedTopic) matches(selector string) bool {
	return selector == t.Topic.Name || selector == t.String()
}

func (t *deletedTopic) describe() DeletedTopic {
	d := DeletedTopic{
		Topic:          t.Topic.Name,
		TopicID:        adminclient.FormatTopicID(t.Topic.ID),
		Noticed:        t.Noticed,
		PartitionCount: len(t.Logs),
		Groups:         groupsOf(t.Commits),
	}
	for _, l := range t.Logs {
		if l.AsOf.After(d.AsOf) {
			d.AsOf = l.AsOf
		}
		d.Records += l.records()
		d.Bytes += l.bytes()
	}
	return d
}

func describeAll(topics []deletedTopic) []DeletedTopic {
	described := []DeletedTopic{}
	for _, t := range topics {
		described = append(described, t.describe())
	}
	return described
}

// groupsOf returns the sorted names of the groups that have one of the commits.
func groupsOf(commits []store.SavedCommit) []string {
	groups := []string{}
	for _, c := range commits {
		groups = append(groups, string(c.Group))
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// check returns an error unless the logs are those of the topic's partitions.
func (t *deletedTopic) check() error {
	matching := len(t.Logs) == len(t.Topic.Partitions) && len(t.Logs) > 0
	for i, l := range t.Logs {
		matching = matching && uint64(l.Group) == t.Topic.Partitions[i].Group && l.TopicID == t.Topic.ID && int(l.Partition) == i
	}
	if !matching {
		return fmt.Errorf("the logs of the deleted topic %s do not match its partitions", t)
	}
	return nil
}

// keepDeleted adds the topics to the next manifest that were deleted between the last metadata and view.
func (r *run) keepDeleted(view *metadata.View) error {
	// Files are named after their Raft group, so one that is in use again would overwrite them.
	for _, t := range r.next.Deleted {
		if slices.ContainsFunc(t.Logs, func(l storedLog) bool { return !view.GroupDeleted(uint64(l.Group)) }) {
			return fmt.Errorf("%w: it has forgotten the deletion of %s", ErrDiverged, &t)
		}
	}

	// A topic of which no partition was ever copied has nothing to keep.
	gone := map[metadata.ID]bool{}
	for _, l := range r.logs {
		if _, exists := view.ByID(l.TopicID); !exists && !l.AsOf.IsZero() {
			gone[l.TopicID] = true
		}
	}
	if len(gone) == 0 {
		return nil
	}

	// The previous metadata is read only now, so that a run can otherwise replace a corrupt one.
	before := r.view
	if before == nil {
		state, err := r.dir.readMetadata(r.previous)
		if err != nil {
			return fmt.Errorf("keep the deleted topics: %w", err)
		}
		before = state.View()
	}

	for _, t := range before.All() {
		if gone[t.ID] {
			r.next.Deleted = append(r.next.Deleted, deletedTopic{Topic: t.Saved(), Noticed: r.noticedAt(view, t.Name), Logs: r.logsOf(t)})
		}
	}
	return nil
}

// noticedAt returns the time from which Prune counts the age of a topic that this run found deleted.
// That is the start of the run, unless the cluster has a later time for the deletion. A run whose clock
// is far behind would otherwise let the next scheduled prune remove the topic.
func (r *run) noticedAt(view *metadata.View, topic string) time.Time {
	if ms, known := view.DeletedAt(topic); known && ms > r.next.Started.UnixMilli() {
		return time.UnixMilli(ms).UTC()
	}
	return r.next.Started
}

// finishDeleted gives the topics that this run found deleted their committed offsets, and checks that
// no deleted topic has a corrupt file. It follows the download, which repairs the files that it reads.
func (r *run) finishDeleted(ctx context.Context) error {
	if r.previous == nil {
		return nil
	}

	for i, t := range r.next.Deleted {
		for _, l := range t.Logs {
			if err := r.checkRepaired(&l, nil); err != nil && i < len(r.previous.Deleted) {
				return &DeletedTopicError{Topic: t.String(), err: err}
			} else if err != nil {
				return err
			}
		}
	}
	return r.saveCommits(ctx, r.next.Deleted[len(r.previous.Deleted):])
}

// saveCommits gives deleted topics the committed offsets that they have in the previous backup. That
// downloaded its offsets before its metadata, which still had these topics. So it lacks the tombstones
// that their deletion has caused.
func (r *run) saveCommits(ctx context.Context, topics []deletedTopic) error {
	if len(topics) == 0 {
		return nil
	}

	noticed := map[string]*deletedTopic{}
	for i, t := range slices.Backward(topics) { // a later one of the same name is not in that backup
		noticed[t.Topic.Name] = &topics[i]
	}
	commits := store.NewCommitSet(func(p store.Partition) (id [16]byte, exists bool) {
		if t := noticed[p.Topic]; t != nil && int(p.Index) < len(t.Logs) {
			return t.Topic.ID, true
		}
		return id, false
	})

	for _, l := range r.previous.Logs {
		if l.Topic != metadata.OffsetsTopic {
			continue
		}
		if err := r.dir.readLog(ctx, &l, &Progress{}, &commitReader{logVisitor: discard{}, log: &l, commits: commits}); err != nil {
			return fmt.Errorf("keep the committed offsets of deleted topics: %w", err)
		}
	}

	var partitions []store.Partition
	for name, t := range noticed {
		for index := range t.Logs {
			partitions = append(partitions, store.Partition{Topic: name, Index: int32(index)})
		}
	}
	commits.IncludeAdded(slices.Values(partitions))

	for _, p := range commits.Partitions() {
		t := noticed[p.Topic]
		t.Commits = append(t.Commits, commits.Of(p).Saved()...)
	}
	return nil
}

// DeletedTopicError is a failure to read a file of a deleted topic. No run can download the file again,
// but Prune can remove the topic.
type DeletedTopicError struct {
	Topic string // as NAME@ID
	err   error
}

func (e *DeletedTopicError) Error() string {
	return fmt.Sprintf("deleted topic %s: %v", e.Topic, e.err)
}

func (e *DeletedTopicError) Unwrap() error { return e.err }

package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ErrCommitToMirror explains kerr.PolicyViolation for OffsetCommit, whose response has no message.
var ErrCommitToMirror error = CodedError{
	"the topic is a mirror, or was handed over to another cluster, and so accepts no offsets: see `oncemq topic describe`", kerr.PolicyViolation,
}

// Mirror is a mirror with its checkpoints.
type Mirror struct {
	adminapi.Mirror
	// Checkpoints has an entry for each partition, or is nil with CheckpointErr.
	Checkpoints []Checkpoint
	// CheckpointErr says why the checkpoints cannot be read, for example for lack of Describe on the
	// group adminapi.CheckpointGroup.
	CheckpointErr error
}

// Checkpoint is the last checkpoint of one partition of a mirror.
type Checkpoint struct {
	adminapi.Checkpoint
	// Offset is the source's high watermark at the checkpoint, or -1 if nothing is committed.
	Offset int64
}

// Mirrors returns the mirrors that the client may describe, ordered by name, or only the one named
// topic if that is not empty. Apache Kafka has none. The client needs Options.
func (c *Client) Mirrors(ctx context.Context, topic string) ([]Mirror, error) {
	described, err := ReadAnyNode(ctx, c, adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{Topic: topic})
	if err != nil && !errors.Is(err, ErrNotOnceMQ) {
		return nil, fmt.Errorf("find out which topics are mirrors: %w", Simplify(err))
	}
	if len(described) == 0 {
		return nil, nil
	}

	committed, offsetsErr := c.OffsetsOf(ctx, adminapi.CheckpointGroup, false)

	mirrors := make([]Mirror, len(described))
	for i, m := range described {
		mirrors[i].Mirror = m
		if offsetsErr != nil {
			mirrors[i].CheckpointErr = fmt.Errorf("read the offsets of group %s: %w", adminapi.CheckpointGroup, offsetsErr)
			continue
		}

		for partition := range m.Partitions {
			checkpoint := Checkpoint{Offset: -1}
			if o, ok := committed.Lookup(m.Topic, partition); ok && o.At >= 0 {
				checkpoint.Offset = o.At
				if checkpoint.Checkpoint, err = adminapi.ParseCheckpoint(o.Metadata); err != nil {
					checkpoint.Checkpoint = adminapi.Checkpoint{Fault: err.Error()}
				}
			}
			mirrors[i].Checkpoints = append(mirrors[i].Checkpoints, checkpoint)
		}
	}
	c.checkEnds(ctx, mirrors)
	return mirrors, nil
}

// checkEnds withdraws the checkpoints whose records a mirror has lost at its end, for example in a
// restore, and lists what it has given up before that. No copier may be running that would notice. A
// partition that does not respond in time keeps its checkpoint.
func (c *Client) checkEnds(ctx context.Context, mirrors []Mirror) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	defer cancel()

	var partitions []TopicPartition
	for _, m := range mirrors {
		for i, checkpoint := range m.Checkpoints {
			if checkpoint.Offset > 0 {
				partitions = append(partitions, TopicPartition{m.Topic, int32(i)})
			}
		}
	}

	ends, removed := c.readBounds(ctx, partitions)

	for _, m := range mirrors {
		for i := range m.Checkpoints {
			checkpoint := &m.Checkpoints[i]
			at := TopicPartition{m.Topic, int32(i)}
			if lost := removed[at].Value.Lost; !lost.Empty() && !slices.Contains(checkpoint.Differences, LostByMirror(at, lost)) {
				checkpoint.Differences = append(checkpoint.Differences, LostByMirror(at, lost))
			}
			if end := ends.Known(at); end != nil && *end < checkpoint.Offset {
				checkpoint.Time = 0
				checkpoint.Fault = "the mirror has lost records of its last checkpoint, and needs a copier"
				checkpoint.Waiting = false
			}
		}
	}
}

// MirrorStatus describes a topic that is a mirror.
type MirrorStatus struct {
	// State is "copying", or "sealed" during a promotion.
	State           string `json:"state"`
	SourceClusterID string `json:"source_cluster_id"` // the ID of the cluster that is copied
	SourceTopicID   string `json:"source_topic_id"`   // the topic's ID in that cluster
	// Checkpoint is the time of the oldest partition's checkpoint. The mirror has every record that
	// the source had acknowledged by then. It is null if a partition has none, or if it is unknown.
	Checkpoint *time.Time `json:"checkpoint"`
	// CheckpointError says why the checkpoint is unknown.
	CheckpointError string `json:"checkpoint_error,omitempty"`
	// Fault says why the checkpoint does not advance.
	Fault string `json:"fault,omitempty"`
	// Warning says what the mirror may lack although it is being copied.
	Warning string `json:"warning,omitempty"`
	// Differences say what an application would miss on the mirror, by the copier's last comparison.
	Differences []adminapi.Difference `json:"differences,omitempty"`
	// OmittedDifferences counts further ones, which the copier's JSON output lists.
	OmittedDifferences int `json:"omitted_differences,omitempty"`
}

// MirrorStatuses returns the status of at least those topics that are mirrors, by name. It waits at
// most Timeouts.Leader, because a topic's description can do without it.
func (c *Client) MirrorStatuses(ctx context.Context, topics ...string) (map[string]*MirrorStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	defer cancel()

	mirrors, err := c.Mirrors(ctx, onlyTopic(topics))

	statuses := make(map[string]*MirrorStatus, len(mirrors))
	for _, m := range mirrors {
		statuses[m.Topic] = new(m.Status())
	}
	return statuses, err
}

// Status summarizes the partitions. It has the first of their faults and of their warnings, and
// all their differences.
func (m Mirror) Status() MirrorStatus {
	s := MirrorStatus{State: string(m.State), SourceClusterID: m.Source.Cluster, SourceTopicID: FormatTopicID(m.Source.Topic)}
	if m.CheckpointErr != nil {
		s.CheckpointError = m.CheckpointErr.Error()
	}

	var oldest int64
	for i, c := range m.Checkpoints {
		if i == 0 || c.Time < oldest {
			oldest = c.Time
		}
		s.Fault = cmp.Or(s.Fault, c.Fault)
		s.Warning = cmp.Or(s.Warning, c.Warning)
		if c.Time > 0 && !c.Compared {
			s.Warning = cmp.Or(s.Warning, adminapi.NotComparedWarning)
		}

		s.OmittedDifferences = max(s.OmittedDifferences, c.Omitted)
		for _, d := range c.Differences {
			if !slices.Contains(s.Differences, d) {
				s.Differences = append(s.Differences, d)
			}
		}
	}
	if oldest > 0 {
		s.Checkpoint = new(time.UnixMilli(oldest).UTC())
	}
	return s
}

// CheckpointAgeMax is the age above which a mirror counts as behind, unless the user chooses another.
const CheckpointAgeMax = time.Minute

// Problem says why the mirror is not up to date, or is empty if it is.
func (m Mirror) Problem(now time.Time, maxAge time.Duration) string {
	var failure string // a fault that is more than a wait
	for _, c := range m.Checkpoints {
		if !c.Waiting {
			failure = cmp.Or(failure, c.Fault)
		}
	}

	switch s := m.Status(); {
	case m.State == adminapi.MirrorSealed:
		return "sealed by an unfinished promotion: run `oncemq mirror promote` again, or `oncemq mirror cancel`"
	case m.CheckpointErr != nil:
		return "the checkpoint is unknown"
	case failure != "":
		return failure
	case s.Checkpoint == nil:
		return cmp.Or(s.Fault, "no checkpoint yet: the copier is catching up, or is not running")
	case now.Sub(*s.Checkpoint) > maxAge:
		return cmp.Or(s.Fault, fmt.Sprintf("the checkpoint is older than %v: the copier is behind, or is not running", maxAge))
	case s.Checkpoint.Sub(now) > maxAge:
		return "the checkpoint is in the future: compare the clocks of this machine and the copier"
	case len(s.Differences)+s.OmittedDifferences > 0:
		return humanize.Count(int64(len(s.Differences)+s.OmittedDifferences), "difference") + " from the source"
	}
	return ""
}

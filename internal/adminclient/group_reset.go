package adminclient

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
)

// Reset says where the committed offsets of a consumer group are to move.
type Reset struct {
	Group      string
	Partitions []TopicPartition
	Committed  kadm.OffsetResponses // the group's offsets now

	To    offsetspec.Range
	Shift int64 // unless 0, move the committed offset by this much and ignore To
	// Exact has offsets that override To. One outside its log is a failure.
	Exact map[TopicPartition]int64

	DryRun bool // only copied to the result
	// Notef is told of partitions that are skipped, whose new offset is moved into the log, or
	// whose new offset lies within an open transaction.
	Notef func(format string, args ...any)
}

// ResetPartition is the old and the new committed offset of a partition.
type ResetPartition struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed *int64 `json:"committed_offset"` // the offset before the reset, or null
	New       int64  `json:"new_offset"`       // the offset after the reset
	DryRun    bool   `json:"dry_run"`          // true if this is only a preview
	Error     string `json:"error,omitempty"`  // why the offset was not reset
}

// PlanReset computes the new offset of each partition, and adds those that it cannot to missing. It
// changes nothing.
func (l *Leaders) PlanReset(ctx context.Context, r Reset, missing *Failures) []ResetPartition {
	begins, ends := l.Offsets(ctx, r.Partitions, LogStart), l.Offsets(ctx, r.Partitions, LogEnd)
	held := l.HeldBack(ctx, r.Partitions, ends, missing)
	var times Results[TopicPartition, int64]
	if !r.To.From.IsZero() {
		times = l.Offsets(ctx, r.Partitions, max(r.To.From.UnixMilli(), 0))
	}
	var list []ResetPartition
	for _, at := range r.Partitions {
		if err := cmp.Or(begins[at].Err, ends[at].Err, times[at].Err); err != nil {
			missing.Add(err, "get the offsets of %v", at)
			continue
		}
		p := ResetPartition{Group: r.Group, Topic: at.Topic, Partition: at.Partition, DryRun: r.DryRun}
		if old, ok := r.Committed.Lookup(at.Topic, at.Partition); ok && old.At >= 0 {
			p.Committed = new(old.At)
		}
		if r.Shift != 0 && p.Committed == nil {
			r.Notef("%v has no committed offset to shift", at)
			continue
		}
		begin, end, since, within := begins[at].Value, ends[at].Value, times[at].Value, false
		if since < 0 {
			since = end
		}
		if exact, ok := r.Exact[at]; ok {
			p.New = exact
			if exact < begin || exact > end {
				missing.Add(kerr.OffsetOutOfRange, "offset %d is outside %v, which has %d to %d", exact, at, begin, end)
				continue
			}
		} else {
			p.New, within = r.target(p.Committed, begin, end, since)
			if !within {
				edge := "begins"
				if p.New == end {
					edge = "ends"
				}
				r.Notef("%v %s at offset %d", at, edge, p.New)
			}
		}
		if stable := held[at]; stable != nil && p.New > *stable {
			r.Notef("%v has an open transaction from offset %d; the group will skip its records before offset %d", at, *stable, p.New)
		}
		list = append(list, p)
	}
	return list
}

// target returns a partition's new offset, clamped to its log, and whether the requested offset was
// within the log. since is the offset at To.From if To is a time.
func (r Reset) target(committed *int64, begin, end, since int64) (offset int64, within bool) {
	switch at, named := r.To.Offset(); {
	case r.Shift != 0:
		by := min(max(r.Shift, begin-*committed), end-*committed)
		return *committed + by, by == r.Shift
	case named:
		offset = min(max(at, begin), end)
		return offset, offset == at
	default:
		return min(r.To.FirstOffset(begin, end, since), end), true
	}
}

// AskInCommitPages is AskInPages for a change to a group's offsets. A change is atomic only within a
// page, so the pages are as long as possible. The coordinator limits the size of the records that
// one request writes, and each of them repeats the group ID.
func (c *Client) AskInCommitPages(ctx context.Context, group string, partitions []TopicPartition,
	ask func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, struct{}], error),
) Results[TopicPartition, struct{}] {
	pages := Paging{LongPageBytes / ItemBytes, LongPageBytes, c.Timeouts.Request}
	return AskInPages(ctx, pages, partitions, func(p TopicPartition) int { return len(group) + len(p.Topic) }, ask)
}

// ErrMemberJoined means that a reset was rejected because the group has a member.
var ErrMemberJoined = errors.New("a member has joined the group")

// CommitReset commits the new offsets and records failures in list.
func (c *Client) CommitReset(ctx context.Context, group string, list []ResetPartition) error {
	partitions, targets := make([]TopicPartition, len(list)), make(map[TopicPartition]int64, len(list))
	for i, p := range list {
		partitions[i] = TopicPartition{Topic: p.Topic, Partition: p.Partition}
		targets[partitions[i]] = p.New
	}
	responses := c.AskInCommitPages(ctx, group, partitions, func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, struct{}], error) {
		var offsets kadm.Offsets
		for _, p := range page {
			offsets.AddOffset(p.Topic, p.Partition, targets[p], -1)
		}
		responses, err := c.Admin.CommitOffsets(ctx, group, offsets)
		got := make(Results[TopicPartition, struct{}], len(page))
		responses.Each(func(r kadm.OffsetResponse) {
			got[TopicPartition{Topic: r.Topic, Partition: r.Partition}] = Result[struct{}]{Err: r.Err}
		})
		return got, err
	})
	var failed Failures
	for i, p := range partitions {
		err := Simplify(responses[p].Err)
		if errors.Is(err, kerr.UnknownMemberID) {
			err = ErrMemberJoined
		}
		if err != nil {
			list[i].Error = err.Error()
			failed.AddChange(err, p, "reset")
		}
	}
	return failed.Err()
}

package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Reset says where the committed offsets of a consumer group, or the start offsets of a share
// group, are to move.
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
	// TopicID, unless zero, keeps the offset from applying to a later topic of the same name.
	TopicID [16]byte `json:"-"`
	// Metadata is committed with the new offset.
	Metadata string `json:"-"`
	// Deliveries is stored with a share group's new start offset in a mirror, from cluster version 6.
	Deliveries share.Deliveries `json:"-"`
}

// InitialCountPrefix begins the metadata with which `oncemq consume` notes how many partitions a topic
// had at its group's first run. A reset keeps that metadata, and drops any other.
const InitialCountPrefix = "oncemq:initial-partitions="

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
		old, committed := r.Committed.Lookup(at.Topic, at.Partition)
		if err := cmp.Or(begins[at].Err, ends[at].Err, times[at].Err, old.Err); err != nil {
			missing.Add(err, "get the offsets of %v", at)
			continue
		}
		p := ResetPartition{Group: r.Group, Topic: at.Topic, Partition: at.Partition, DryRun: r.DryRun, TopicID: l.Topics[at.Topic].ID}
		if committed && old.At >= 0 {
			p.Committed = new(old.At)
			if strings.HasPrefix(old.Metadata, InitialCountPrefix) {
				p.Metadata = old.Metadata
			}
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

// AskInCommitPages is AskInPages for a change to a group's offsets. A change is atomic only within
// a page, so the pages are as long as possible. The coordinator limits the size of the records that
// one request writes, and each of them repeats the group ID. The change needs op on the group.
func (c *Client) AskInCommitPages(ctx context.Context, op kmsg.ACLOperation, group string, partitions []TopicPartition,
	ask func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, struct{}], error),
) Results[TopicPartition, struct{}] {
	size := func(p TopicPartition) int { return len(group) + len(p.Topic) }
	return nameGroupDenials(AskInPages(ctx, c.commitPages(), partitions, size, ask), op, group)
}

func (c *Client) commitPages() Paging {
	return Paging{LongPageBytes / ItemBytes, LongPageBytes, c.Timeouts.Request}
}

// ErrMemberJoined means that the coordinator rejected a commit because the group has a member.
var ErrMemberJoined = errors.New("a member has joined the group")

// CommitReset commits the new offsets and records failures in list.
func (c *Client) CommitReset(ctx context.Context, group string, share bool, list []ResetPartition) error {
	commit := c.Commit
	if share {
		commit = c.AlterStartOffsets
	}
	results := commit(ctx, group, list)

	var failed Failures
	for i, p := range list {
		at := TopicPartition{p.Topic, p.Partition}
		if err := results[at].Err; err != nil {
			list[i].Error = err.Error()
			failed.AddChange(err, at, "reset")
		}
	}
	return failed.Err()
}

// Commit commits the new offsets from outside the group. The coordinator accepts that only while
// the group has no members, and otherwise the error is ErrMemberJoined.
func (c *Client) Commit(ctx context.Context, group string, list []ResetPartition) Results[TopicPartition, struct{}] {
	results := c.CommitOffsets(ctx, group, list)
	for at, r := range results {
		r.Err = Simplify(r.Err)
		if errors.Is(r.Err, kerr.UnknownMemberID) {
			r.Err = ErrMemberJoined
		}
		if errors.Is(r.Err, kerr.PolicyViolation) {
			r.Err = ErrCommitToMirror
		}
		results[at] = r
	}
	return results
}

// CommitOffsets is Commit with the coordinator's own errors. It commits no leader epoch.
func (c *Client) CommitOffsets(ctx context.Context, group string, list []ResetPartition) Results[TopicPartition, struct{}] {
	partitions, targets := make([]TopicPartition, len(list)), make(map[TopicPartition]ResetPartition, len(list))
	ids, names := make(map[string][16]byte), make(map[[16]byte]string)
	for i, p := range list {
		partitions[i] = TopicPartition{p.Topic, p.Partition}
		targets[partitions[i]], ids[p.Topic], names[p.TopicID] = p, p.TopicID, p.Topic
	}
	size := func(p TopicPartition) int { return len(group) + len(p.Topic) + len(targets[p].Metadata) }

	results := AskInPages(ctx, c.commitPages(), partitions, size, func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, struct{}], error) {
		req := kmsg.NewPtrOffsetCommitRequest() // kadm would look up the current topic IDs
		req.Group = group
		for _, t := range ByTopic(page) {
			topic := kmsg.OffsetCommitRequestTopic{Topic: t.Topic, TopicID: ids[t.Topic]}
			for _, partition := range t.Partitions {
				p := kmsg.NewOffsetCommitRequestTopicPartition()
				target := targets[TopicPartition{t.Topic, partition}]
				p.Partition, p.Offset = partition, target.New
				if target.Metadata != "" {
					p.Metadata = &target.Metadata
				}
				topic.Partitions = append(topic.Partitions, p)
			}
			req.Topics = append(req.Topics, topic)
		}
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, struct{}], len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[TopicPartition{cmp.Or(t.Topic, names[t.TopicID]), p.Partition}] = Result[struct{}]{Err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
		return got, nil
	})
	return nameGroupDenials(results, kmsg.ACLOperationRead, group)
}

// ErrPendingOffset means that an open transaction has yet to commit or abort an offset of a group.
var ErrPendingOffset = errors.New("an open transaction has a pending offset")

// StableOffsets returns a group's committed offset for each of the partitions of one topic, or -1.
// It retries during a coordinator failover, for at most Timeouts.Request. A pending offset is an
// error that wraps ErrPendingOffset.
func (c *Client) StableOffsets(ctx context.Context, group, topic string, id [16]byte, partitions []int32) (map[int32]int64, error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	wanted := kmsg.NewOffsetFetchRequestGroup()
	wanted.Group, wanted.Topics = group, []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, TopicID: id, Partitions: partitions}}
	req := &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{wanted}, RequireStable: true}
	resp, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (*kmsg.OffsetFetchResponse, error) {
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err == nil && len(resp.Groups) == 1 {
			err = kerr.ErrorForCode(resp.Groups[0].ErrorCode)
		}
		return resp, err
	})
	if err != nil {
		return nil, Simplify(err)
	}
	if len(resp.Groups) != 1 || len(resp.Groups[0].Topics) != 1 || len(resp.Groups[0].Topics[0].Partitions) != len(partitions) {
		return nil, ErrMissingResult
	}
	offsets := make(map[int32]int64, len(partitions))
	for _, p := range resp.Groups[0].Topics[0].Partitions {
		if p.ErrorCode == kerr.UnstableOffsetCommit.Code {
			return nil, fmt.Errorf("%v: %w", TopicPartition{topic, p.Partition}, ErrPendingOffset)
		} else if p.ErrorCode != 0 {
			return nil, kerr.ErrorForCode(p.ErrorCode)
		}
		offsets[p.Partition] = max(p.Offset, -1)
	}
	return offsets, nil
}

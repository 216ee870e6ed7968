package api

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const (
	// resetBytesMax holds the offsets of 100,000 partitions.
	resetBytesMax = 4 << 20
	// resetTimeout limits each step of a reset, none of which is optional.
	resetTimeout = 8 * time.Second
)

type resetRequest struct {
	Topic      string  `json:"topic"`
	To         *string `json:"to"`
	Partitions []int32 `json:"partitions"`
	Offsets    []struct {
		Partition *int32 `json:"partition"`
		Offset    *int64 `json:"offset"`
	} `json:"offsets"`
	Execute bool `json:"execute"`
	Share   bool `json:"share"`
}

// parse returns the reset without its group. Its partitions are nil if it covers the whole topic.
func (q *resetRequest) parse(now time.Time) (r adminclient.Reset, err error) {
	r.DryRun, r.Notef = !q.Execute, func(string, ...any) {} // the response shows the new offsets
	if err := metadata.CheckTopicName(q.Topic); err != nil {
		return r, newError(http.StatusBadRequest, kerr.InvalidTopicException.Message, "topic: %v", err)
	}
	partitions := q.Partitions
	switch {
	case (q.To == nil) == (q.Offsets == nil):
		return r, badRequest("either to or offsets is required")
	case q.Offsets != nil && q.Partitions != nil:
		return r, badRequest("partitions cannot be combined with offsets")
	case len(q.Offsets)+len(q.Partitions) == 0 && (q.Offsets != nil || q.Partitions != nil):
		return r, badRequest("the list of partitions is empty")
	case q.To != nil && !strings.EqualFold(*q.To, "start"): // which the zero range selects
		if r.To, err = offsetspec.ParseStart(*q.To, now); err != nil {
			return r, badRequest("invalid value %.100q for to: must be start, end, an offset, -N or s@TIME", *q.To)
		}
	}
	r.Exact = make(map[adminclient.TopicPartition]int64, len(q.Offsets))
	for _, o := range q.Offsets {
		if o.Partition == nil || o.Offset == nil {
			return r, badRequest("each item of offsets needs partition and offset")
		}
		r.Exact[adminclient.TopicPartition{Topic: q.Topic, Partition: *o.Partition}] = *o.Offset
		partitions = append(partitions, *o.Partition)
	}
	slices.Sort(partitions)
	if len(slices.Compact(partitions)) < len(partitions) {
		return r, badRequest("a partition is given more than once")
	}
	if partitions != nil {
		r.Partitions = adminclient.PartitionsOf(q.Topic, partitions)
	}
	return r, nil
}

func resetGroup(c *call) (any, error) {
	group, err := c.name("group")
	if err != nil {
		return nil, err
	}
	if err := c.authorize(kmsg.DescribeGroups, acl.Describe, acl.Group(group)); err != nil {
		return nil, err
	}
	var q resetRequest
	if err := c.decode(&q, resetBytesMax); err != nil {
		return nil, err
	}
	r, err := q.parse(c.api.cfg.Now())
	if err != nil {
		return nil, err
	}
	r.Group = group
	admin := c.admin()
	admin.Timeouts.Request = resetTimeout
	list, err := planReset(c, admin, &q, r)
	if err == nil && q.Execute {
		err = admin.CommitReset(c.ctx, r.Group, q.Share, list)
	}
	if errors.Is(err, adminclient.ErrMemberJoined) {
		err = newError(http.StatusConflict, kerr.NonEmptyGroup.Message, "%v", err)
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"partitions": list}, nil
}

// planReset returns the new offsets, and sets q.Share for a share group. It fails if the group has
// members, or any offset is unknown.
func planReset(c *call, admin *adminclient.Client, q *resetRequest, r adminclient.Reset) ([]adminclient.ResetPartition, error) {
	topic := q.Topic
	found := admin.LookupTopics(c.ctx, []string{topic})[topic]
	if found.Err != nil {
		return nil, topicLookupError(topic, adminclient.Simplify(found.Err))
	}
	if r.Partitions == nil {
		r.Partitions = adminclient.PartitionsOf(topic, slices.Sorted(maps.Keys(found.Value.Partitions)))
	}
	for _, p := range r.Partitions {
		if _, exists := found.Value.Partitions[p.Partition]; !exists {
			return nil, newError(http.StatusNotFound, kerr.UnknownTopicOrPartition.Message, "topic %s has no partition %d", topic, p.Partition)
		}
	}

	g := admin.GroupMembers(c.ctx, adminclient.OneGroup(r.Group))[r.Group]
	if q.Share && g.Err == nil && !g.Value.IsShare() {
		return nil, wrongGroupType("group %.200q is a consumer group, not a share group", r.Group)
	}
	if err := checkEmpty(r.Group, g); err != nil {
		return nil, err
	}
	q.Share = q.Share || g.Value.IsShare()

	var err error
	if r.Committed, err = admin.OffsetsOf(c.ctx, r.Group, q.Share); err != nil {
		return nil, fmt.Errorf("fetch offsets of group %.200q: %w", r.Group, err)
	}

	var missing adminclient.Failures
	list := admin.Leaders(c.api.cfg.Now, found.Value).PlanReset(c.ctx, r, &missing)
	if err := missing.Summary(); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	return list, nil
}

func wrongGroupType(format, group string) error {
	return newError(http.StatusConflict, kerr.InconsistentGroupProtocol.Message, format, group)
}

// checkNoMembers fails unless a group is an empty consumer group or does not exist.
func (c *call) checkNoMembers(admin *adminclient.Client, group string) error {
	g := admin.GroupMembers(c.ctx, adminclient.OneGroup(group))[group]
	if g.Value.IsShare() {
		return wrongGroupType("group %.200q is a share group, which cannot consume over HTTP", group)
	}
	return checkEmpty(group, g)
}

// checkEmpty fails unless a described group is empty or does not exist.
func checkEmpty(group string, g adminclient.Result[adminclient.Group]) error {
	switch {
	case errors.Is(g.Err, adminclient.ErrNoGroup):
	case g.Err != nil && !membersWithheld(g.Err):
		return fmt.Errorf("describe group %.200q: %w", group, adminclient.Simplify(g.Err))
	case len(g.Value.Members) > 0 || membersWithheld(g.Err):
		return newError(http.StatusConflict, kerr.NonEmptyGroup.Message, "group %.200q has active members, which own its offsets; stop them first", group)
	}
	return nil
}

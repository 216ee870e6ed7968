package adminclient

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// idleMillis returns the idle time in the tagged fields of a group, or nil.
func idleMillis(tags *kmsg.Tags) *int64 {
	if idle, ok := wire.Idle(tags); ok {
		return new(idle.Milliseconds())
	}
	return nil
}

// AddIdle fills in the idle times of described consumer groups, and adds the requests that fail to
// missing. A broker that does not report idle times is no failure.
func (c *Client) AddIdle(ctx context.Context, groups []Group, missing *Failures) {
	set := make(GroupSet)
	for _, g := range groups {
		if !g.IsShare() {
			set[g.Coordinator] = append(set[g.Coordinator], g.Group)
		}
	}

	pages := Paging{100, ShortPageBytes, c.Timeouts.Request}
	times := AskNodes(set, func(node int32, names []string) Results[string, *int64] {
		return AskInPages(ctx, pages, names, NameBytes, func(ctx context.Context, page []string) (Results[string, *int64], error) {
			req := &kmsg.DescribeGroupsRequest{Groups: page}
			wire.RequestIdle(&req.UnknownTags)
			resp, err := req.RequestWith(ctx, c.Kafka.Broker(int(node)))
			if err != nil {
				return nil, err
			}

			// A group of the consumer protocol has its idle time, although this API does not find it.
			got := make(Results[string, *int64], len(page))
			for _, g := range resp.Groups {
				got[g.Group] = Result[*int64]{Value: idleMillis(&g.UnknownTags)}
			}
			return got, nil
		})
	})

	for i, g := range groups {
		groups[i].Idle = times[g.Group].Value
		missing.Add(times[g.Group].Err, "get the idle time of group %.200q", g.Group)
	}
}

// ErrNotIdle means that DeleteIdleGroups has kept a group.
var ErrNotIdle = errors.New("it has been active since it was listed")

// DeleteIdleGroups deletes those of the consumer groups that their coordinators find idle for at
// least a time. set must name the coordinators that have reported the groups' idle times, since other
// brokers would ignore the condition. A result's value is the broker's error message.
func (c *Client) DeleteIdleGroups(ctx context.Context, set GroupSet, least func() time.Duration) Results[string, string] {
	pages := Paging{1000, ShortPageBytes, c.Timeouts.Request}
	return AskNodes(set, func(node int32, names []string) Results[string, string] {
		return AskInPages(ctx, pages, names, NameBytes, func(ctx context.Context, page []string) (Results[string, string], error) {
			req := &kmsg.DeleteGroupsRequest{Groups: page}
			wire.SetIdle(&req.UnknownTags, max(least(), 0))
			resp, err := req.RequestWith(ctx, c.Kafka.Broker(int(node)))
			if err != nil {
				return nil, err
			}

			got := make(Results[string, string], len(page))
			for _, g := range resp.Groups {
				r := Result[string]{Err: AboutGroup(kerr.ErrorForCode(g.ErrorCode), kmsg.ACLOperationDelete, g.Group)}
				if errors.Is(r.Err, kerr.NonEmptyGroup) {
					r.Err = ErrNotIdle
				} else if g.ErrorMessage != nil {
					r.Value = *g.ErrorMessage
				}
				got[g.Group] = r
			}
			return got, nil
		})
	})
}

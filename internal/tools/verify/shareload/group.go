package shareload

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	routeInterval = 250 * time.Millisecond
	// heartbeatInterval is far below any session timeout.
	heartbeatInterval = 3 * time.Second
	// leaveEpoch is the member epoch of the heartbeat that leaves the group.
	leaveEpoch = -1
)

// refreshRoutes asks the next broker for the leaders. A broker that is partitioned from the others
// names old ones, so the members also try leaders that have been replaced.
func (l *load) refreshRoutes(ctx context.Context) error {
	_, leaders, err := l.Admin.Leaders(ctx, l.Topic.Name)
	if err != nil {
		return err
	}

	routes := make(map[int32][]int32)
	for partition := range l.Topic.Partitions {
		if node, led := leaders[partition]; led {
			routes[node] = append(routes[node], partition)
		}
	}
	l.routes.Store(&routes)
	return nil
}

func (l *load) keepRoutes(ctx context.Context) {
	for delay.Sleep(ctx, routeInterval) {
		l.warn("Metadata", l.refreshRoutes(ctx))
	}
}

// membership is a member's state at the coordinator. The member itself reads only the ID.
type membership struct {
	id       string
	epoch    int32
	sent     bool // the coordinator may know the member
	assigned bool // the member has had a partition
}

// join adds all members to the group, and fails until the first assignment, which shows that the
// cluster has prepared the topic. The members then fetch from all partitions, because Kafka might
// give each partition to only one of them, and nobody would take over an expired lock.
func (l *load) join(ctx context.Context) error {
	assigned := false
	for _, m := range l.members {
		if err := l.heartbeat(ctx, &m.membership); err != nil {
			return err
		}
		assigned = assigned || m.assigned
	}

	if !assigned {
		return errors.New("no member got a partition")
	}
	return nil
}

func (l *load) keepMembership(ctx context.Context) {
	for delay.Sleep(ctx, heartbeatInterval) {
		for _, m := range l.members {
			l.warn("ShareGroupHeartbeat", l.heartbeat(ctx, &m.membership))
		}
	}
}

func (l *load) leave(ctx context.Context) error {
	for _, m := range l.members {
		if !m.sent {
			continue
		}
		m.epoch = leaveEpoch
		if err := workload.Retry(ctx, l.Timeout, func(ctx context.Context) error { return l.heartbeat(ctx, &m.membership) }); err != nil {
			return err
		}
	}
	return nil
}

// heartbeat sends one heartbeat. A member that was removed joins again with the next.
func (l *load) heartbeat(ctx context.Context, m *membership) error {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID = l.Topic.Name
	req.MemberID = m.id
	req.MemberEpoch = m.epoch
	if m.epoch == 0 {
		req.SubscribedTopicNames = []string{l.Topic.Name}
	}

	m.sent = true
	switch resp, err := workload.Send[*kmsg.ShareGroupHeartbeatResponse](ctx, l.Admin, workload.AnyBroker, req); err {
	case nil:
		m.epoch = resp.MemberEpoch
		m.assigned = m.assigned || resp.Assignment != nil && len(resp.Assignment.TopicPartitions) > 0
		return nil
	case kerr.UnknownMemberID, kerr.FencedMemberEpoch, kerr.GroupIDNotFound:
		m.epoch = 0
		return nil
	default:
		return err
	}
}

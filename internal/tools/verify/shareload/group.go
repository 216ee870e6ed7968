package shareload

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	routeInterval = 250 * time.Millisecond
	// heartbeatInterval is far below any session timeout.
	heartbeatInterval = 3 * time.Second
	// leaveEpoch is the member epoch of the heartbeat that leaves the group.
	leaveEpoch = -1
)

var errNoResult = errors.New("the response has no result for the request")

// routes says where the topic's partitions are.
type routes struct {
	topicID [16]byte
	// led has the ascending partitions of each node that leads any.
	led map[int32][]int32
}

// refreshRoutes asks the next broker for the leaders. A broker that is partitioned from the others
// names old ones, so the members also try leaders that have been replaced.
func (l *Load) refreshRoutes(ctx context.Context) error {
	topic, err := l.describeTopic(ctx, l.Topic)
	if err != nil {
		return err
	}

	r := &routes{topicID: topic.TopicID, led: make(map[int32][]int32)}
	for partition := range l.Partitions {
		if node := leaderOf(topic, partition); node >= 0 {
			r.led[node] = append(r.led[node], partition)
		}
	}
	l.routes.Store(r)
	return nil
}

func (l *Load) keepRoutes(ctx context.Context) {
	for sleep(ctx, routeInterval) {
		l.warn("Metadata", l.refreshRoutes(ctx))
	}
}

func (l *Load) describeTopic(ctx context.Context, name string) (*kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(ctx, l.Admin)
	switch {
	case err != nil:
		return nil, err
	case len(resp.Topics) != 1:
		return nil, errNoResult
	}
	return &resp.Topics[0], kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// leaderOf returns the node ID of a partition's leader, or -1.
func leaderOf(topic *kmsg.MetadataResponseTopic, partition int32) int32 {
	for _, p := range topic.Partitions {
		if p.Partition == partition {
			return p.Leader
		}
	}
	return -1
}

// membership is a member's state at the coordinator. The member itself reads only the ID.
type membership struct {
	id       string
	epoch    int32
	sent     bool // the coordinator may know the member
	assigned bool // the member has had a partition
}

// join adds all members to the group, and waits for the first assignment, which shows that the
// cluster has prepared the topic. The members then fetch from all partitions, because Kafka might
// give each partition to only one of them, and nobody would take over an expired lock.
func (l *Load) join(ctx context.Context) error {
	return l.retry(ctx, func() error {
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
	})
}

func (l *Load) keepMembership(ctx context.Context) {
	for sleep(ctx, heartbeatInterval) {
		for _, m := range l.members {
			l.warn("ShareGroupHeartbeat", l.heartbeat(ctx, &m.membership))
		}
	}
}

func (l *Load) leave(ctx context.Context) error {
	for _, m := range l.members {
		if !m.sent {
			continue
		}
		m.epoch = leaveEpoch
		if err := l.retry(ctx, func() error { return l.heartbeat(ctx, &m.membership) }); err != nil {
			return err
		}
	}
	return nil
}

// heartbeat sends one heartbeat. A member that was removed joins again with the next.
func (l *Load) heartbeat(ctx context.Context, m *membership) error {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID = l.Topic
	req.MemberID = m.id
	req.MemberEpoch = m.epoch
	if m.epoch == 0 {
		req.SubscribedTopicNames = []string{l.Topic}
	}

	m.sent = true
	resp, err := req.RequestWith(ctx, l.Admin)
	if err != nil {
		return err
	}

	switch err := kerr.ErrorForCode(resp.ErrorCode); err {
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

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// sessionTimeout is the broker's default maximum, because only commits keep the members alive.
const sessionTimeout = 30 * time.Minute

// group is a consumer group. During the rebalances one goroutine acts for all members. Afterward
// only offsets changes.
type group struct {
	name       string
	formedAt   string // HOST:PORT of its first coordinator
	generation int32
	members    []*member // leader first
	offsets    [partitions]offset
}

type member struct {
	conn *rawclient.Client
	id   string
}

func newGroup(name string) *group {
	g := &group{name: name}
	for i := range g.offsets {
		g.offsets[i].confirmed = -1
	}
	return g
}

// rebalance takes all consumer groups through three generations, all of them concurrently in each
// step.
func (c *chaosTest) rebalance(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil) // closes the connections
	for _, step := range []struct {
		name string
		take func(*group) error
	}{
		{"all members have joined", func(g *group) error { return g.grow(ctx, c.members) }},
		{"the leader has left", func(g *group) error { return g.loseLeader(ctx) }},
		{"a new member has joined", func(g *group) error { return g.grow(ctx, 1) }},
	} {
		startedAt := time.Now()
		var groups sync.WaitGroup
		for _, g := range c.all {
			groups.Go(func() {
				if err := step.take(g); err != nil {
					fail(fmt.Errorf("%s, when %s: %w", g.name, step.name, err))
				}
			})
		}
		if groups.Wait(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		c.Logf("%s: all consumer groups stable after %.2f s, without errors", step.name, time.Since(startedAt).Seconds())
	}
	return nil
}

// grow adds members in one rebalance. All get their member IDs before the first joins, so that the
// coordinator waits for them.
func (g *group) grow(ctx context.Context, by int) error {
	old := g.members
	for range by {
		conn, _, err := harness.To(g.formedAt, waitTimeout)(ctx)
		if err != nil {
			return err
		}
		a, err := rawclient.Roundtrip[*kmsg.JoinGroupResponse](conn, g.join(""))
		if err != nil {
			return err
		}
		if a.ErrorCode != kerr.MemberIDRequired.Code {
			return fmt.Errorf("join without a member ID got code %d", a.ErrorCode)
		}
		g.members = append(g.members, &member{conn, a.MemberID})
	}
	for _, m := range g.members[len(old):] {
		if err := m.conn.Send(g.join(m.id)); err != nil {
			return err
		}
	}
	return g.rejoin(ctx, old)
}

func (g *group) loseLeader(ctx context.Context) error {
	leader := g.members[0]
	g.members = g.members[1:]
	a, err := rawclient.Roundtrip[*kmsg.LeaveGroupResponse](leader.conn, &kmsg.LeaveGroupRequest{Version: 1, Group: g.name, MemberID: leader.id})
	if err != nil {
		return err
	}
	if err := errors.Join(kerr.ErrorForCode(a.ErrorCode), leader.conn.Close()); err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	return g.rejoin(ctx, g.members)
}

// rejoin has members rejoin once a heartbeat reports the rebalance, and completes it.
func (g *group) rejoin(ctx context.Context, members []*member) error {
	for _, m := range members {
		err := retry(ctx, func() error {
			a, err := rawclient.Roundtrip[*kmsg.HeartbeatResponse](m.conn, g.heartbeat(m))
			switch {
			case err != nil:
				return err
			case a.ErrorCode == 0:
				// the new member's join uses another connection and may arrive later
				return fmt.Errorf("%w: no rebalance", errRetriable)
			case a.ErrorCode != kerr.RebalanceInProgress.Code:
				return fmt.Errorf("heartbeat: %w", kerr.ErrorForCode(a.ErrorCode))
			}
			return m.conn.Send(g.join(m.id))
		})
		if err != nil {
			return err
		}
	}
	if err := g.awaitGeneration(); err != nil {
		return err
	}
	return g.assign()
}

// awaitGeneration reads the JoinGroup responses. All must have the next generation and the same
// leader, and only the leader gets the member list.
func (g *group) awaitGeneration() error {
	g.generation++
	leader := ""
	for i, m := range g.members {
		resp, err := m.conn.Receive()
		if err != nil {
			return fmt.Errorf("join: %w", err)
		}
		a, wantMembers := resp.(*kmsg.JoinGroupResponse), 0
		if i == 0 {
			leader = a.LeaderID
		}
		if m.id == leader {
			g.members[0], g.members[i], wantMembers = m, g.members[0], len(g.members)
		}
		if a.ErrorCode != 0 || a.Generation != g.generation || a.LeaderID != leader || len(a.Members) != wantMembers {
			return fmt.Errorf("join: code %d, generation %d, leader %s, %d members; want 0, %d, %s, %d",
				a.ErrorCode, a.Generation, a.LeaderID, len(a.Members), g.generation, leader, wantMembers)
		}
	}
	if g.members[0].id != leader {
		return fmt.Errorf("join: leader %s is not a member", leader)
	}
	return nil
}

// assign has the leader send a distinct assignment for each member, and checks that each receives
// its own.
func (g *group) assign() error {
	assignments := make([]kmsg.SyncGroupRequestGroupAssignment, len(g.members))
	for i, m := range g.members {
		share := kmsg.ConsumerMemberAssignment{UserData: fmt.Append(nil, m.id, g.generation)}
		if i < partitions {
			share.Topics = []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{int32(i)}}}
		}
		assignments[i].MemberID, assignments[i].MemberAssignment = m.id, share.AppendTo(nil)
	}
	for i, m := range g.members {
		req := &kmsg.SyncGroupRequest{Version: 5, Group: g.name, Generation: g.generation, MemberID: m.id}
		if i == 0 {
			req.GroupAssignment = assignments
		}
		if err := m.conn.Send(req); err != nil {
			return fmt.Errorf("sync: %w", err)
		}
	}
	for i, m := range g.members {
		resp, err := m.conn.Receive()
		if err != nil {
			return fmt.Errorf("sync: %w", err)
		}
		if a, want := resp.(*kmsg.SyncGroupResponse), assignments[i].MemberAssignment; a.ErrorCode != 0 || !bytes.Equal(a.MemberAssignment, want) {
			return fmt.Errorf("sync: code %d and %q, want 0 and %q", a.ErrorCode, a.MemberAssignment, want)
		}
	}
	return nil
}

func (g *group) join(id string) *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{topic}}
	return &kmsg.JoinGroupRequest{
		Version: 9, Group: g.name, MemberID: id, SessionTimeoutMillis: int32(sessionTimeout.Milliseconds()), RebalanceTimeoutMillis: int32(sessionTimeout.Milliseconds()),
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
}

func (g *group) heartbeat(m *member) *kmsg.HeartbeatRequest {
	return &kmsg.HeartbeatRequest{Version: 4, Group: g.name, Generation: g.generation, MemberID: m.id}
}

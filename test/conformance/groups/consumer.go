package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file has the commands for the consumer protocol (KIP-848).

// nullable returns an option as a nullable string.
func (c command) nullable(key string) *string {
	if value, ok := c.set[key]; ok && value != "null" {
		return &value
	}
	return nil
}

// list returns an option as a list, which is nil for "null".
func (c command) list(key, fallback string) []string {
	value := c.text(key, fallback)
	if value == "null" {
		return nil
	}
	return append([]string{}, strings.FieldsFunc(value, func(r rune) bool { return r == ',' })...)
}

// beat returns a member's heartbeat, and the function that applies and formats its response. sender
// is a copy of the member, with the epoch to send.
func (p *player) beat(c command, group string, sender member) (kmsg.Request, func(kmsg.Response) string) {
	m := p.member(sender.name)
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Version, r.Group, r.MemberEpoch = c.version(1), group, sender.generation
	if r.MemberID = c.text("id", m.id); m.id == "" {
		r.MemberID = c.text("id", "member-"+m.name)
	}
	if _, given := c.set["epoch"]; !given {
		r.MemberEpoch = max(r.MemberEpoch, 0)
	}
	r.InstanceID, r.RackID, r.ServerAssignor = c.nullable("instance"), c.nullable("rack"), c.nullable("assignor")
	r.SubscribedTopicNames, r.SubscribedTopicRegex = c.list("topics", "null"), c.nullable("regex")
	r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	if r.MemberEpoch == 0 {
		r.SubscribedTopicNames, r.RebalanceTimeoutMillis = c.list("topics", "t"), c.millis("rebalance", time.Minute)
	} else if c.set["owns"] != "none" {
		r.Topics = append(r.Topics, m.owned...)
	}
	if c.set["owns"] == "null" {
		r.Topics = nil
	}
	return r, func(a kmsg.Response) string {
		b := a.(*kmsg.ConsumerGroupHeartbeatResponse)
		switch {
		case b.ErrorCode != 0:
			return code(b.ErrorCode)
		case b.MemberEpoch < 0:
			return fmt.Sprint("left with epoch ", b.MemberEpoch)
		}
		text := "same epoch"
		if m.id = *b.MemberID; b.MemberEpoch != m.generation {
			m.previous, m.generation, text = m.generation, b.MemberEpoch, "new epoch"
		}
		if b.Assignment == nil {
			return text
		}
		before := m.partitions()
		m.owned = nil
		for _, t := range b.Assignment.Topics {
			m.owned = append(m.owned, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		}
		if r.MemberEpoch != 0 && m.partitions() == before { // a broker may repeat an assignment
			return text
		}
		return fmt.Sprintf("%s, %d partitions", text, m.partitions())
	}
}

func (m *member) partitions() (n int) {
	for _, t := range m.owned {
		n += len(t.Partitions)
	}
	return n
}

// settle sends enough rounds of heartbeats for any rebalance, including the time that a broker takes
// to resolve a regex. It shows the sizes of the assignments in order, not who has which.
func (p *player) settle(ctx context.Context, c command, group string) error {
	const rounds = 8
	for range rounds {
		for _, name := range c.words {
			r, read := p.beat(command{set: c.set}, group, *p.member(name))
			a, err := p.roundTrip(r)
			if err != nil || a.(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode != 0 {
				p.responses <- response{to: name, read: func() string { return read(a) }, err: err}
				return nil
			}
			read(a)
		}
		if err := pause(ctx, quietPeriod/4); err != nil {
			return err
		}
	}
	var sizes []int
	for _, name := range c.words {
		sizes = append(sizes, p.member(name).partitions())
	}
	slices.Sort(sizes)
	p.responses <- response{to: strings.Join(c.words, " "), read: func() string { return fmt.Sprint(sizes, " partitions") }}
	return nil
}

func (p *player) fetch(group string, m member) {
	r, asked := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewOffsetFetchRequestGroup()
	if asked.Group, asked.MemberEpoch = group, m.generation; m.name != "nobody" {
		asked.MemberID = new(cmp.Or(m.id, "member-"+m.name))
	}
	r.Version, r.Groups = 9, append(r.Groups, asked)
	p.send(m.name, r, func(a kmsg.Response) string {
		g := a.(*kmsg.OffsetFetchResponse).Groups[0]
		return fmt.Sprintf("%s, %d topics", code(g.ErrorCode), len(g.Topics))
	})
}

func (p *player) describeConsumers(group string) {
	p.send("operator", &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{group}}, func(a kmsg.Response) string {
		g := a.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
		if g.ErrorCode != 0 {
			return code(g.ErrorCode)
		}
		size := func(a kmsg.Assignment) (n int) {
			for _, t := range a.TopicPartitions {
				n += len(t.Partitions)
			}
			return n
		}
		var members []string
		for _, m := range g.Members {
			text := fmt.Sprintf("; type %d %v", m.MemberType, slices.Sorted(slices.Values(m.SubscribedTopics)))
			if m.SubscribedTopicRegex != nil && *m.SubscribedTopicRegex != "" {
				text += " regex " + *m.SubscribedTopicRegex
			}
			if m.InstanceID != nil {
				text += " instance " + *m.InstanceID
			}
			if m.MemberEpoch < 0 {
				text += fmt.Sprint(" epoch ", m.MemberEpoch)
			}
			members = append(members, fmt.Sprintf("%s has %d of %d", text, size(m.Assignment), size(m.TargetAssignment)))
		}
		slices.Sort(members)
		return g.State + " " + g.AssignorName + strings.Join(members, "")
	})
}

func (p *player) list(c command, group string) {
	r := &kmsg.ListGroupsRequest{Version: 5, TypesFilter: c.list("types", ""), StatesFilter: c.list("states", "")}
	p.send("operator", r, func(a kmsg.Response) string {
		l := a.(*kmsg.ListGroupsResponse)
		for _, g := range l.Groups {
			if g.Group == group {
				return fmt.Sprintf("%s %s %q", g.GroupType, g.GroupState, g.ProtocolType)
			}
		}
		return code(l.ErrorCode) + ", not listed"
	})
}

// encodeAssignment returns a consumer's assignment for TOPIC/PARTITION,…, and other text as it is.
func encodeAssignment(text string) []byte {
	topic, list, ok := strings.Cut(text, "/")
	if !ok {
		return []byte(text)
	}
	share := kmsg.ConsumerMemberAssignmentTopic{Topic: topic}
	for p := range strings.SplitSeq(list, ",") {
		share.Partitions = append(share.Partitions, int32(number(p)))
	}
	return (&kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{share}}).AppendTo(nil)
}

// formatAssignment gives the size of a consumer's assignment, and quotes any other.
func formatAssignment(data []byte) string {
	var assignment kmsg.ConsumerMemberAssignment
	if len(data) == 0 || data[0] != 0 || assignment.ReadFrom(data) != nil {
		return fmt.Sprintf("%q", data)
	}
	n := 0
	for _, t := range assignment.Topics {
		n += len(t.Partitions)
	}
	return fmt.Sprint(n, " partitions")
}

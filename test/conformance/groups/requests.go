package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func (p *player) join(c command, group string) {
	m := p.member(c.words[0])
	r := kmsg.NewPtrJoinGroupRequest()
	r.Version = c.version(9)
	if instance, ok := c.set["instance"]; ok {
		m.instance = &instance
	}
	r.Group, r.MemberID, r.InstanceID, r.ProtocolType = group, m.id, m.instance, c.text("type", "consumer")
	r.SessionTimeoutMillis, r.RebalanceTimeoutMillis = c.millis("session", 30*time.Second), c.millis("rebalance", time.Minute)
	for _, name := range strings.Split(c.text("protocols", "range"), ",") {
		protocol := kmsg.NewJoinGroupRequestProtocol()
		protocol.Name, protocol.Metadata = name, subscription(c.text("topics", "t"))
		r.Protocols = append(r.Protocols, protocol)
	}
	p.send(m.name, r, func(a kmsg.Response) string {
		j := a.(*kmsg.JoinGroupResponse)
		if j.MemberID != "" {
			m.id = j.MemberID
		}
		if j.ErrorCode != 0 {
			return code(j.ErrorCode)
		}
		m.generation = j.Generation
		text := fmt.Sprintf("generation %d, %s", j.Generation, *j.Protocol)
		if c.set["hide"] == "generation" {
			text = *j.Protocol
		}
		if j.LeaderID == j.MemberID {
			text += fmt.Sprintf(", leader of %d", len(j.Members))
		}
		if j.SkipAssignment {
			text += ", keep the assignment"
		}
		return text
	})
}

func (p *player) sync(c command, group string, m member) {
	r := kmsg.NewPtrSyncGroupRequest()
	r.Version, r.Group, r.Generation, r.MemberID, r.InstanceID = 4, group, m.generation, m.id, m.instance
	for _, key := range slices.Sorted(maps.Keys(c.set)) {
		value := c.set[key]
		switch key {
		case "generation":
		case "protocol":
			r.Version, r.Protocol = 5, &value
		case "type":
			r.Version, r.ProtocolType = 5, &value
		default:
			assignment := kmsg.NewSyncGroupRequestGroupAssignment()
			assignment.MemberID, assignment.MemberAssignment = p.member(key).id, encodeAssignment(value)
			r.GroupAssignment = append(r.GroupAssignment, assignment)
		}
	}
	p.send(m.name, r, func(a kmsg.Response) string {
		s := a.(*kmsg.SyncGroupResponse)
		return code(s.ErrorCode) + " " + formatAssignment(s.MemberAssignment)
	})
}

func (p *player) commit(c command, group string, m member) {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version, r.Group, r.Generation, r.MemberID, r.InstanceID = c.version(9), group, m.generation, m.id, m.instance
	for _, key := range slices.Sorted(maps.Keys(c.set)) {
		if name, index, ok := strings.Cut(key, "/"); ok {
			topic, partition := kmsg.NewOffsetCommitRequestTopic(), kmsg.NewOffsetCommitRequestTopicPartition()
			partition.Partition, partition.Offset = int32(number(index)), int64(number(c.set[key]))
			topic.Topic, topic.Partitions = name, append(topic.Partitions, partition)
			r.Topics = append(r.Topics, topic)
		}
	}
	p.send(m.name, r, func(a kmsg.Response) string {
		var codes []string
		for _, topic := range a.(*kmsg.OffsetCommitResponse).Topics {
			for _, partition := range topic.Partitions {
				codes = append(codes, code(partition.ErrorCode))
			}
		}
		return strings.Join(codes, " ")
	})
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

func (p *player) leave(c command, group string) {
	r := kmsg.NewPtrLeaveGroupRequest()
	r.Version, r.Group = 5, group
	for _, name := range c.words {
		leaving := kmsg.NewLeaveGroupRequestMember()
		if c.name == "evict" {
			leaving.InstanceID = &name
		} else {
			m := p.member(name)
			leaving.MemberID, leaving.InstanceID = m.id, m.instance
		}
		r.Members = append(r.Members, leaving)
	}
	p.send("operator", r, func(a kmsg.Response) string {
		l := a.(*kmsg.LeaveGroupResponse)
		text := code(l.ErrorCode) + ","
		for _, m := range l.Members {
			text += " " + code(m.ErrorCode)
		}
		return text
	})
}

// administer sends the admin request for a command.
func (p *player) administer(c command, group string) {
	switch c.name {
	case "committed":
		r, asked := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewOffsetFetchRequestGroup()
		asked.Group = group
		r.Version, r.Groups = 8, append(r.Groups, asked)
		p.send("operator", r, func(a kmsg.Response) string {
			g := a.(*kmsg.OffsetFetchResponse).Groups[0]
			var offsets []string
			for _, topic := range g.Topics {
				for _, partition := range topic.Partitions {
					offsets = append(offsets, fmt.Sprintf(" %s/%d=%d", topic.Topic, partition.Partition, partition.Offset))
				}
			}
			slices.Sort(offsets)
			return code(g.ErrorCode) + strings.Join(offsets, "")
		})
	case "describe":
		r := kmsg.NewPtrDescribeGroupsRequest()
		r.Version, r.Groups = 5, []string{group}
		p.send("operator", r, func(a kmsg.Response) string {
			g := a.(*kmsg.DescribeGroupsResponse).Groups[0]
			var members []string
			for _, m := range g.Members {
				members = append(members, fmt.Sprintf(", %d bytes and %s", len(m.ProtocolMetadata), formatAssignment(m.MemberAssignment)))
			}
			slices.Sort(members)
			return fmt.Sprintf("%s %s %q %q", code(g.ErrorCode), g.State, g.ProtocolType, g.Protocol) + strings.Join(members, "")
		})
	case "delete":
		r := kmsg.NewPtrDeleteGroupsRequest()
		r.Version, r.Groups = 2, []string{group}
		p.send("operator", r, func(a kmsg.Response) string { return code(a.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode) })
	default:
		r, topic, partition := kmsg.NewPtrOffsetDeleteRequest(), kmsg.NewOffsetDeleteRequestTopic(), kmsg.NewOffsetDeleteRequestTopicPartition()
		name, index, _ := strings.Cut(c.words[0], "/")
		partition.Partition = int32(number(index))
		topic.Topic, topic.Partitions = name, append(topic.Partitions, partition)
		r.Group, r.Topics = group, append(r.Topics, topic)
		p.send("operator", r, func(a kmsg.Response) string {
			d := a.(*kmsg.OffsetDeleteResponse)
			text := code(d.ErrorCode)
			for _, topic := range d.Topics {
				text += " " + code(topic.Partitions[0].ErrorCode)
			}
			return text
		})
	}
}

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// begin starts a share group at the earliest offset, with the arguments as further configs. It sets
// Kafka's defaults where OnceMQ has others.
func (p *player) begin(a arguments) string {
	configs := arguments{"share.auto.offset.reset": "earliest", "share.isolation.level": "read_uncommitted", "share.delivery.count.limit": "5"}
	maps.Copy(configs, a)
	if outcome := p.setConfigs(configs); outcome != "ok" {
		return outcome
	}
	return p.join(nil)
}

// join sends heartbeats until the member has its assignment. Kafka first prepares each partition.
func (p *player) join(a arguments) (outcome string) {
	begin := time.Now()
	p.await(func() bool {
		resp := p.heartbeat(arguments{"topics": cmp.Or(a["topics"], "t")})
		outcome = outcomeOf(resp.ErrorCode, p.formatAssignment(a, resp.Assignment))
		settled := p.want == unknown && strings.Contains(outcome, "/") && time.Since(begin) > settleTime
		return resp.ErrorCode != 0 || outcome == p.want || settled
	})
	return outcome
}

// beat shows only whether the epoch has changed, because its value is up to the broker.
func (p *player) beat(a arguments) string {
	before := p.member.epoch
	resp := p.heartbeat(a)
	if resp.ErrorCode != 0 {
		return outcomeOf(resp.ErrorCode, "")
	}

	epoch := "new epoch"
	switch {
	case resp.MemberEpoch <= 0:
		epoch = fmt.Sprint("epoch ", resp.MemberEpoch)
	case resp.MemberEpoch == before:
		epoch = "same epoch"
	}
	return fmt.Sprintf("%s, every %d, %s", epoch, resp.HeartbeatIntervalMillis, p.formatAssignment(a, resp.Assignment))
}

func (p *player) heartbeat(a arguments) *kmsg.ShareGroupHeartbeatResponse {
	m := p.member
	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: p.group(a), MemberID: p.memberID(a), MemberEpoch: int32(a.Number("epoch", int64(m.epoch)))}
	if a["epoch"] == "previous" {
		req.MemberEpoch = m.previousEpoch
	}
	if a.Has("rack") {
		req.RackID = new(a["rack"])
	}
	if a.Has("topics") {
		req.SubscribedTopicNames = []string{}
	}
	for _, alias := range items(a["topics"]) {
		req.SubscribedTopicNames = append(req.SubscribedTopicNames, p.topics[alias].Name)
	}

	resp := ask[*kmsg.ShareGroupHeartbeatResponse](p, 1, req)
	if resp.ErrorCode == 0 && resp.MemberEpoch != m.epoch {
		m.previousEpoch = m.epoch
		m.epoch = max(resp.MemberEpoch, 0)
	}
	return resp
}

// formatAssignment hides with the flag "any" which partitions the broker has chosen.
func (p *player) formatAssignment(a arguments, assignment *kmsg.ShareGroupHeartbeatResponseAssignment) string {
	if assignment == nil {
		return "no assignment"
	}
	var entries []string
	for _, t := range assignment.TopicPartitions {
		for _, index := range t.Partitions {
			name := fmt.Sprint(index)
			if a.Has("any") {
				name = "any"
			}
			entries = append(entries, p.alias("", t.TopicID)+"/"+name)
		}
	}
	return sorted(entries)
}

func (p *player) describe(a arguments) string {
	g := first(ask[*kmsg.ShareGroupDescribeResponse](p, 1, &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{p.group(a)}}).Groups)

	var members []string
	for _, m := range g.Members {
		var topics, partitions []string
		for _, name := range m.SubscribedTopicNames {
			topics = append(topics, p.alias(name, [16]byte{}))
		}
		for _, t := range m.Assignment.TopicPartitions {
			for _, index := range t.Partitions {
				partitions = append(partitions, fmt.Sprint(p.alias(t.Topic, [16]byte{}), "/", index))
			}
		}
		members = append(members, fmt.Sprintf("%s at %s rack %s topics %s has %s",
			m.ClientID, m.ClientHost, *cmp.Or(m.RackID, new("none")), sorted(topics), sorted(partitions)))
	}
	return outcomeOf(g.ErrorCode, fmt.Sprint(g.GroupState, " ", g.Assignor, " ", sorted(members)))
}

// list leaves out the groups of other scenarios.
func (p *player) list(a arguments) string {
	resp := ask[*kmsg.ListGroupsResponse](p, a.Number("version", 5), &kmsg.ListGroupsRequest{TypesFilter: items(a["types"]), StatesFilter: items(a["states"])})

	var entries []string
	for _, g := range resp.Groups {
		if g.Group == p.name {
			entries = append(entries, fmt.Sprintf("protocol=%s state=%s type=%s", g.ProtocolType, g.GroupState, g.GroupType))
		}
	}
	return outcomeOf(resp.ErrorCode, sorted(entries))
}

func (p *player) deleteGroup(a arguments) string {
	resp := ask[*kmsg.DeleteGroupsResponse](p, 2, &kmsg.DeleteGroupsRequest{Groups: []string{p.group(a)}})
	return outcomeOf(first(resp.Groups).ErrorCode, "ok")
}

func (p *player) offsets(a arguments) string {
	group := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: p.group(a)}
	if a.Has("in") {
		group.Topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}
	}
	for _, item := range items(a["in"]) {
		topic, index := p.partition(item)
		group.Topics = append(group.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: topic.Name, Partitions: []int32{index}})
	}
	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{group}}
	g := first(ask[*kmsg.DescribeShareGroupOffsetsResponse](p, a.Number("version", 1), req).Groups)

	var entries []string
	for _, t := range g.Topics {
		for _, row := range t.Partitions {
			progress := outcomeOf(row.ErrorCode, fmt.Sprint("start ", row.StartOffset, " lag ", row.Lag))
			entries = append(entries, fmt.Sprintf("%s/%d %s", p.alias(t.Topic, t.TopicID), row.Partition, progress))
		}
	}
	return outcomeOf(g.ErrorCode, sorted(entries))
}

// alterOffsets takes the arguments TOPIC/PARTITION=OFFSET.
func (p *player) alterOffsets(a arguments) string {
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: p.group(a)}
	for _, key := range slices.Sorted(maps.Keys(a)) {
		if !strings.Contains(key, "/") {
			continue
		}
		topic, index := p.partition(key)
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != topic.Name {
			req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: topic.Name})
		}
		last := &req.Topics[len(req.Topics)-1]
		last.Partitions = append(last.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: index, StartOffset: number(a[key])})
	}
	resp := ask[*kmsg.AlterShareGroupOffsetsResponse](p, 0, req)

	var entries []string
	for _, t := range resp.Topics {
		for _, row := range t.Partitions {
			entries = append(entries, fmt.Sprintf("%s/%d %s", p.alias(t.Topic, t.TopicID), row.Partition, outcomeOf(row.ErrorCode, "ok")))
		}
	}
	return outcomeOf(resp.ErrorCode, sorted(entries))
}

func (p *player) deleteOffsets(a arguments) string {
	req := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: p.group(a)}
	for _, alias := range items(a["topics"]) {
		req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: p.topics[alias].Name})
	}
	resp := ask[*kmsg.DeleteShareGroupOffsetsResponse](p, 0, req)

	var entries []string
	for _, t := range resp.Topics {
		entries = append(entries, p.alias(t.Topic, t.TopicID)+" "+outcomeOf(t.ErrorCode, "ok"))
	}
	return outcomeOf(resp.ErrorCode, sorted(entries))
}

// asConsumer sends the request of a consumer group that the argument "api" names.
func (p *player) asConsumer(a arguments) string {
	topic := p.topics["t"].Name
	var code int16
	switch a["api"] {
	case "JoinGroup":
		code = ask[*kmsg.JoinGroupResponse](p, 3, &kmsg.JoinGroupRequest{Group: p.name, SessionTimeoutMillis: 600_000,
			RebalanceTimeoutMillis: 600_000, ProtocolType: "test", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "test"}}}).ErrorCode
	case "Heartbeat":
		code = ask[*kmsg.HeartbeatResponse](p, 4, &kmsg.HeartbeatRequest{Group: p.name, MemberID: p.member.id, Generation: 1}).ErrorCode
	case "ConsumerGroupHeartbeat":
		code = ask[*kmsg.ConsumerGroupHeartbeatResponse](p, 1, &kmsg.ConsumerGroupHeartbeatRequest{Group: p.name, MemberID: p.member.id,
			RebalanceTimeoutMillis: 600_000, SubscribedTopicNames: []string{topic}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}).ErrorCode
	case "OffsetCommit":
		topics := []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}}}
		resp := ask[*kmsg.OffsetCommitResponse](p, 9, &kmsg.OffsetCommitRequest{Group: p.name, Generation: -1, Topics: topics})
		code = first(first(resp.Topics).Partitions).ErrorCode
	case "OffsetFetch":
		req := &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: p.name, MemberEpoch: -1}}}
		code = first(ask[*kmsg.OffsetFetchResponse](p, 9, req).Groups).ErrorCode
	case "OffsetDelete":
		topics := []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}
		code = ask[*kmsg.OffsetDeleteResponse](p, 0, &kmsg.OffsetDeleteRequest{Group: p.name, Topics: topics}).ErrorCode
	case "DescribeGroups":
		code = first(ask[*kmsg.DescribeGroupsResponse](p, 6, &kmsg.DescribeGroupsRequest{Groups: []string{p.name}}).Groups).ErrorCode
	case "ConsumerGroupDescribe":
		code = first(ask[*kmsg.ConsumerGroupDescribeResponse](p, 0, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{p.name}}).Groups).ErrorCode
	default:
		p.err = fmt.Errorf("unknown API %q", a["api"])
	}
	return outcomeOf(code, "ok")
}

//go:build integration

package nodesim

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The episodes of this file change connections, placements and settings under load. No disk is
// harmed, so nothing may be lost.

// stallConnections lets the connections of busy applications stall often, while leaders and
// coordinators change.
func (s *drill) stallConnections() {
	t := s.topics[len(s.topics)-1]
	setStalls := func(percent int) {
		for _, a := range t.foreground {
			a.session.stalls = percent
		}
	}

	setStalls(frequentStalls)
	s.write(t, 15, 0)
	s.restartAny()
	s.write(t, 15, 0)
	setStalls(usualStalls)
}

// restartAny ends a node in any way, and starts it again.
func (s *drill) restartAny() {
	victim := s.anyMember()
	s.end(s.anyEnding(), victim)
	pause(s.d.between(0, 2*time.Second))
	s.startAll(victim)
}

// moveUnderLoad moves the partitions of a topic with several segments to random nodes. A move may
// be interrupted by a restart, or replaced by the next one.
func (s *drill) moveUnderLoad() {
	t := s.createWith(s.feature, "moving", topicSpec{replicas: [][]nodeID{{s.anyMember()}, {s.anyMember()}}})
	s.fill(t)
	s.addClients(t)

	for range 4 {
		for partition := range t.partitions() {
			s.move(t, partition, s.shuffled()[:1+s.d.IntN(len(s.members))])
		}
		pause(s.d.between(0, 3*time.Second>>s.d.IntN(6)))
		if s.d.chance(40) {
			s.restartAny()
		}
		pause(s.d.between(0, 3*time.Second))
	}

	for partition := range t.partitions() {
		s.move(t, partition, s.anyReplicas())
	}
}

// move starts to move a partition. Without replicas it cancels the move, if there still is one.
func (s *drill) move(t *drillTopic, partition int32, replicas []nodeID) {
	s.note("the operator moves %s to %v", t.subject(partition), replicas)
	req := &kmsg.AlterPartitionAssignmentsRequest{
		TimeoutMillis: millis(adminTimeout), AllowReplicationFactorChange: true,
		Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
			Topic:      t.topic.name,
			Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: partition, Replicas: convert[int32](replicas)}},
		}},
	}

	s.eventually(t.subject(partition)+" begins to move", func() bool {
		resp, _ := s.roundtrip(s.anyMember(), req)
		r, ok := resp.(*kmsg.AlterPartitionAssignmentsResponse)
		if !ok || r.ErrorCode != 0 {
			return false
		}
		code := r.Topics[0].Partitions[0].ErrorCode
		return code == 0 || replicas == nil && code == kerr.NoReassignmentInProgress.Code
	})
}

// harmlessSettings are values of topic settings that change nothing for a consumer of any feature.
// That includes compaction, because only the features that expect it write a record key twice.
var harmlessSettings = map[string][]string{
	"cleanup.policy":        {"compact"},
	"max.compaction.lag.ms": {"1000", "3000"},
	"segment.ms":            {"1000", "3000"},
	"min.insync.replicas":   {"1", "2"},
	"max.message.bytes":     {"10000", "1000000"},
}

// changeSettings changes each of harmlessSettings while nodes restart.
func (s *drill) changeSettings() {
	t := s.createWith(s.feature, "tuned", topicSpec{replicas: s.anyPlacement(2), compactedLater: true})
	s.addClients(t)

	keys := slices.Sorted(maps.Keys(harmlessSettings))
	for _, i := range s.d.Perm(len(keys)) {
		pause(s.d.between(0, 3*time.Second))
		s.alter(t.topic.name, keys[i], pick(s.d, harmlessSettings[keys[i]]...))
		if s.d.chance(40) {
			s.restartAny()
		}
	}
	pause(5 * time.Second)
}

// omitSettings sets only retention.ms with AlterConfigs, which replaces all settings of a topic. The
// operator soon sets the others again. Whether the broker accepts the request or not, the omission
// must destroy nothing.
func (s *drill) omitSettings() {
	t := s.createWith(s.feature, "reconfigured", topicSpec{replicas: s.anyPlacement(2)})
	s.fill(t)
	s.addClients(t)

	retention := cmp.Or(t.spec.configs["retention.ms"], formatRetention(forever))
	req := &kmsg.AlterConfigsRequest{Version: 2, Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.topic.name,
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: &retention}},
	}}}
	s.eventually("AlterConfigs gets a response", func() bool {
		resp, _ := s.roundtrip(s.anyMember(), req)
		r, ok := resp.(*kmsg.AlterConfigsResponse)
		if ok {
			s.note("AlterConfigs with only retention.ms for %s gets code %d", t.topic.name, r.Resources[0].ErrorCode)
		}
		return ok
	})

	pause(s.d.between(100*time.Millisecond, 3*time.Second))
	for _, key := range slices.Sorted(maps.Keys(t.spec.configs)) {
		s.alter(t.topic.name, key, t.spec.configs[key])
	}
	pause(3 * time.Second)
}

//go:build integration

package nodesim

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/backup"
)

// A restore undoes the mistaken deletion of a topic, also after the records have outlived their
// retention. The episode is not among drillEpisodes, because a copier would undo the deletion itself.
func TestDrillEpisodesWithADeletedTopic(t *testing.T) {
	t.Parallel()
	e := drillEpisode{"topic is deleted by mistake", anyCluster, (*drill).restoreDeletedTopic}
	for i, f := range features {
		if !*allFeatures && i%3 != 1 {
			continue
		}
		t.Run(f.name, func(t *testing.T) {
			runDrills(t, func(seed uint64) script {
				return script{settings: drillSettings, feature: f, scenes: []scene{e.inTurn(seed - defaultFirstSeed)}}
			})
		})
	}
}

// restoreDeletedTopic keeps the deletion out of the history, so the checker requires all of the topic
// after the restore.
func (s *drill) restoreDeletedTopic() {
	t := s.createWith(s.feature, "mistake", topicSpec{replicas: s.anyPlacement(2)})
	s.fillAndConsume(t)
	position := s.readerPosition(t.topic.name, 0)
	factors := s.replicationFactors()
	b := s.newBackup()

	s.deleteUnrecorded(t)
	victim := s.anyMember()
	s.end(s.anyEnding(), victim)
	s.startAll(victim)
	b.finish(nil)

	const lifetime = 2 * time.Minute
	brief := s.createWith(plain, "brief", topicSpec{retention: lifetime, replicas: s.anyPlacement(1)})
	s.writeSome(brief)
	pause(2 * time.Second) // a retention check records when they were appended
	factors[brief.topic.name] = s.replicationFactors()[brief.topic.name]
	b.finish(nil)

	b.downtime = 2 * lifetime
	b.undelete = []backup.Undeletion{{Topic: t.topic.name}}
	s.topics = append(s.topics, t)
	if !b.restoreAlone(false) {
		return
	}

	if got := s.readerPosition(t.topic.name, 0); got != position {
		s.violate(commitLost, "%s has the offset %d in the undeleted %s, want %d", readerGroup, got, t.subject(0), position)
	}
	brief.forgetLeaders()
	read := s.onMember(brief.subject(0)+" is read", func(to nodeID) *op { return brief.scan(to, 0, notFinal) })
	if read.logStart > 0 {
		s.violate(recordDeleted, "%s starts at offset %d right after the restore", brief.subject(0), read.logStart)
	}
	b.growBack(factors)
}

func (s *drill) deleteUnrecorded(t *drillTopic) {
	s.note("the operator deletes %s by mistake", t.topic.name)
	req := &kmsg.DeleteTopicsRequest{Version: 6, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: t.topic.id}}}
	s.onMember(t.topic.name+" is deleted", func(to nodeID) *op {
		resp, _ := s.roundtrip(to, req)
		if r, ok := resp.(*kmsg.DeleteTopicsResponse); ok && r.Topics[0].ErrorCode == kerr.UnknownTopicID.Code {
			return &op{}
		}
		return &op{code: noResponse}
	})
}

//go:build integration

package nodesim

import (
	"slices"
	"testing"
	"time"
)

// reportEvery is how often a leader passes its start offsets to the coordinator, for backups.
const reportEvery = 30 * time.Second

// shareEpisodes are those of all drills, and what happens only to share groups.
var shareEpisodes = slices.Concat(drillEpisodes, []drillEpisode{
	{"share offsets are reset and deleted", anyCluster, withoutLoss((*drill).resetQueues)},
	{"dead letters are rejected while records expire", anyCluster, withoutLoss((*drill).rejectDeadLetters)},
	{"offsets with dead letters are lost and used again", anyCluster, (*drill).reuseFailedOffsets},
})

// everydayShareEpisodes run without -all-features.
var everydayShareEpisodes = []string{
	"power loss with one node gone for good", "moves under load", "lost majority", "corruption of the newest bytes of an only replica",
	"incremental backups", "share offsets are reset and deleted", "offsets with dead letters are lost and used again",
	"dead letters are rejected while records expire",
}

// shareScript is a drill in which each topic of the feature has a share group.
func shareScript(f *feature, scenes ...scene) script {
	return script{settings: withShareSettings(drillSettings), feature: f, scenes: scenes, shareGroups: true}
}

// withShareSettings returns a copy of settings that allows short locks and sessions.
func withShareSettings(settings map[string]string) map[string]string {
	settings = with(settings, "group.share.min.record.lock.duration.ms", "1000")
	settings["group.share.min.session.timeout.ms"] = "6000"
	settings["group.share.session.timeout.ms"] = "6000"
	return settings
}

// Share groups skip no record in any episode, and repeat none unless an operator has caused that.
// Without -all-features an episode runs on one feature.
func TestShareEpisodes(t *testing.T) {
	t.Parallel()
	for _, e := range shareEpisodes {
		turn := slices.Index(everydayShareEpisodes, e.name)
		if !*allFeatures && turn < 0 {
			continue
		}

		t.Run(e.name, func(t *testing.T) {
			for i, f := range features {
				if !*allFeatures && i != turn%len(features) {
					continue
				}
				t.Run(f.name, func(t *testing.T) {
					runDrills(t, func(seed uint64) script { return shareScript(f, e.inTurn(seed-defaultFirstSeed)) })
				})
			}
		})
	}
}

// The same holds for random episodes, each on the cluster that the previous one has left.
func TestShareSeeds(t *testing.T) {
	t.Parallel()
	runDrills(t, func(seed uint64) script {
		d := newRNG(^seed)
		return shareScript(pick(d, features...), randomScenes(d, shareEpisodes)...)
	})
}

// resetQueues moves a share group in both directions and deletes its offsets, while nodes restart.
func (s *drill) resetQueues() {
	t := s.queued[0]
	for _, round := range s.d.Perm(3) {
		s.stopClients()
		if s.d.chance(60) { // this reset could hide what the last one has skipped
			s.verify(t)
		}
		if s.d.chance(50) {
			s.restartAny()
		}

		if round == 0 {
			s.deleteQueue(t)
		} else {
			partition := s.d.Int32N(t.partitions())
			read := s.onMember(t.subject(partition)+" is read", func(to nodeID) *op { return t.scan(to, partition, notFinal) })
			s.resetQueue(t, partition, pick(s.d, read.highWatermark, s.d.Int64N(read.highWatermark+1)))
		}

		if s.d.chance(30) {
			s.restartAny()
		}
		s.startClients()
		pause(s.d.between(time.Second, 4*time.Second))
	}
}

// rejectDeadLetters lets failed records wait for their dead letters while nodes restart, and while
// retention passes them in one topic.
func (s *drill) rejectDeadLetters() {
	t := s.createWith(plain, "expiring", topicSpec{retention: time.Second, replicas: s.anyPlacement(2)})
	s.alter(s.deadLetters.topic.name, deadLetterQueue, "false")
	s.fill(t)
	s.restartAny()

	s.alter(s.deadLetters.topic.name, deadLetterQueue, "true")
	pause(s.d.between(0, 2*time.Second))
	s.restartAny()
	if s.repair() {
		s.verify(t)
	}
}

// reuseFailedOffsets has accept-loss cut records that have dead letters from the end of a log. The
// next records get their offsets, and need dead letters of their own.
func (s *drill) reuseFailedOffsets() {
	victim := s.anyMember()
	t := s.createWith(s.feature, "solo", topicSpec{extraAge: rarely, replicas: [][]nodeID{{victim}, {s.anyMember()}}})
	t.queue.rejectsAll = true
	dir := s.directoryOf(t)
	s.verify(t)
	earlier := imageOf(s.machines[victim].disk)
	s.write(t, 3, 0)
	s.verify(t)

	pause(pick(s.d, 3*time.Second, reportEvery))
	s.end(s.anyEnding(), victim)
	s.corrupt(victim, flippedBit, earlier, dir+`.*\.(log|prefix)$`)
	s.replicate(t)
}

//go:build integration

package nodesim

import (
	"slices"
	"testing"
	"time"
)

// mirrorEpisodes are those of all drills, and trouble at the source.
var mirrorEpisodes = slices.Concat(drillEpisodes, []drillEpisode{
	{"source is down", anyCluster, withoutLoss((*drill).loseSourceForAWhile)},
	{"source loses what was not copied", threeNodes, withoutLoss((*drill).truncateUncopiedEnd)},
	{"source deletes what was not copied", threeNodes, withoutLoss((*drill).deleteUncopiedRecords)},
})

// everydayMirrorEpisodes run without -all-features.
var everydayMirrorEpisodes = []string{
	"corruption of a stopped node", "power loss with one node gone for good", "settings are omitted",
	"moves under load", "lost majority", "lost majority with a corrupt survivor",
	"corruption of the newest bytes of an only replica", "incremental backups",
	"source is down", "source loses what was not copied", "source deletes what was not copied",
}

// Mirrors keep their invariants in each episode, and can be promoted after it. Without -all-features
// an episode runs on one feature.
func TestMirrorEpisodes(t *testing.T) {
	t.Parallel()
	for i, e := range mirrorEpisodes {
		if *allFeatures || slices.Contains(everydayMirrorEpisodes, e.name) {
			t.Run(e.name, func(t *testing.T) { runMirrorDrills(t, i, e, nil) })
		}
	}
}

// The same holds for random episodes, each on the cluster that the previous one has left.
func TestMirrorSeeds(t *testing.T) {
	t.Parallel()
	runDrills(t, func(seed uint64) script {
		d := newRNG(^seed)
		return script{settings: drillSettings, scenes: randomScenes(d, mirrorEpisodes), feature: pick(d, mirrorFeatures...)}
	})
}

// Each kind of promotion keeps the invariants under each kind of trouble on the standby.
func TestMirrorPromotions(t *testing.T) {
	t.Parallel()
	e := drillEpisode{"a mirror has only one replica", anyCluster, (*drill).addUnreplicatedMirror}
	for i, f := range failovers {
		for j, during := range troubles {
			f.trouble = &during
			if *allFeatures || (i+j)%2 == 0 {
				t.Run(f.name+" and "+during.name, func(t *testing.T) { runMirrorDrills(t, i+j, e, &f) })
			}
		}
	}
}

func runMirrorDrills(t *testing.T, turn int, e drillEpisode, end *failover) {
	for i, f := range mirrorFeatures {
		if !*allFeatures && i != turn%len(mirrorFeatures) {
			continue
		}
		t.Run(f.name, func(t *testing.T) {
			runDrills(t, func(seed uint64) script {
				return script{settings: drillSettings, feature: f, scenes: []scene{e.inTurn(seed - defaultFirstSeed)}, failover: end}
			})
		})
	}
}

// addUnreplicatedMirror adds a mirror with a partition whose leader needs no other node to commit.
func (s *drill) addUnreplicatedMirror() {
	s.addClients(s.createWith(s.feature, "solo", topicSpec{replicas: [][]nodeID{{s.anyMember()}}}))
}

// newestMirror returns the newest mirror that the clients write to.
func (s *drill) newestMirror() *mirrorState {
	mirrors := filter(s.topics, func(t *drillTopic) bool { return t.mirror != nil })
	return mirrors[len(mirrors)-1].mirror
}

// loseSourceForAWhile requires that a mirror keeps its records while the source is unreachable,
// although they have all expired by the copied retention.ms.
func (s *drill) loseSourceForAWhile() {
	m := s.newestMirror()
	setRetention := func(value string) {
		m.source.change(func() { m.original.configs["retention.ms"] = value })
		pause(checkpointInterval + 2*copierFaultMax) // no copier still has the former value
	}

	setRetention("1000")
	m.source.setDown(true)
	s.restartAny()
	pause(s.d.between(2*time.Second, 10*time.Second))
	m.source.setDown(false)
	setRetention("-1")
}

// truncateUncopiedEnd has an unclean election lose only batches that no copier has fetched.
func (s *drill) truncateUncopiedEnd() {
	m := s.newestMirror()
	s.stopClients()
	pause(transactionMax)
	m.source.setDown(true)

	for partition, l := range m.original.logs {
		const written = 4
		for range written {
			m.source.change(func() { m.source.writeBatch(m.original, l, false) })
		}
		m.source.electUnclean(l, 1+s.d.IntN(written))
		m.source.work(m.original, int32(partition))
	}
	m.source.setDown(false)
	s.startClients()
}

// deleteUncopiedRecords moves the source's log start offsets beyond the ends of their mirrors.
func (s *drill) deleteUncopiedRecords() {
	m := s.newestMirror()
	m.source.setDown(true)
	pause(s.d.between(2*time.Second, 4*time.Second))
	s.stopClients()
	pause(transactionMax)

	m.source.change(func() {
		for _, l := range m.original.logs {
			l.deleteBefore(l.end - s.d.Int64N(3))
		}
	})
	m.source.setDown(false)
}

//go:build integration

package nodesim

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

var (
	partialSeeds = flag.Uint64("partial-seeds", 1, "number of seeds that TestPartialSeeds runs")
	episodes     = flag.Uint("episodes", 1, "number of faults in a seed of TestPartialSeeds, at most one of each family")
	allFaults    = flag.Bool("all-faults", false, "make TestPartialFailure run every fault, and TestOutageEpisodes every episode")
)

const (
	// episodeLength is how long a fault lasts. An outage that lasts as long is well above outageMax.
	episodeLength = 25 * time.Second
	// rollingTopic starts a segment every few seconds and deletes old ones, so that files are
	// created, renamed and removed all the time.
	rollingTopic = "events"
	// rarely is a segment age that no run reaches.
	rarely = day
)

// smallLimits scale a node's memory and disk limits down to the load of a simulation.
var smallLimits = map[string]string{
	"queued.max.request.bytes": fmt.Sprint(16 << 20),
	"disk.low.water.bytes":     fmt.Sprint(lowWaterBytes),
	"disk.reserve.bytes":       fmt.Sprint(lowWaterBytes / 2),
}

// everydayFaults are those that TestPartialFailure runs by default.
var everydayFaults = []string{
	"retries while a follower is isolated", "all disks are slow", "outbound traffic loses large packets",
	"full follower and DeleteRecords", "slow start after a shutdown", "metadata leader lags more and more",
}

// Each fault on its own leaves every partition available, and loses nothing.
func TestPartialFailure(t *testing.T) {
	t.Parallel()
	for _, f := range slices.Concat(faultFamilies()...) {
		if *allFaults || slices.Contains(everydayFaults, f.name) {
			t.Run(f.name, func(t *testing.T) { runTrial(t, strings.ReplaceAll(t.Name(), "/", " "), *firstSeed, f) })
		}
	}
}

// Random faults, one after another, leave every partition available and lose nothing.
func TestPartialSeeds(t *testing.T) {
	t.Parallel()
	families := faultFamilies()
	for seed := *firstSeed; seed < *firstSeed+*partialSeeds; seed++ {
		d := newRNG(seed)
		var faults []partialFault
		for _, i := range d.Perm(len(families))[:min(int(*episodes), len(families))] {
			faults = append(faults, pick(d, families[i]...))
		}
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { runTrial(t, fmt.Sprint("partial seed ", seed), seed, faults...) }) {
			t.Logf("to run it again: go test -tags integration ./test/nodesim -run TestPartialSeeds -first-seed %d -episodes %d -count 10 -dump DIR", seed, *episodes)
			return
		}
	}
}

// trial is a cluster that always has a healthy majority, with clients whose waits are checked.
type trial struct {
	*cluster
	d        rng
	producer batch.ProducerID
	probes   probes   // run for the whole trial
	routes   []*route // of the topics that exist; the first two are stableTopic and rollingTopic
	names    []string // of all topics that were created
	// victim is the node that the current fault affects. It led a partition when the fault began.
	victim nodeID
}

// runTrial injects faults one after another, and checks liveness and safety.
func runTrial(t *testing.T, run string, seed uint64, faults ...partialFault) {
	watchdog := startWatchdog(run)
	defer watchdog.stop()
	synctest.Test(t, func(t *testing.T) {
		defer watchdog.feed()()
		s := startTrial(seed)
		for _, f := range faults {
			s.victim = s.routes[0].leader(int32(s.d.IntN(len(nodes))))
			s.note("next fault: %s; the victim is %v, the metadata leader %v", f.name, s.victim, s.metadataLeader())
			f.inject(s, episode{name: f.name, electionsMax: electionsMax})
			s.awaitReplicas()
		}
		s.probes.stop()
		s.checkRecovery(s.names, busyGroups)
		if counts := s.finish(t, run); counts[waitsVerified] == 0 || counts[recordsVerified] == 0 {
			t.Errorf("%s verified nothing: %v", run, counts)
		}
	})
}

func startTrial(seed uint64) *trial {
	s := &trial{cluster: newCluster(seed), d: newRNG(seed).fork()}
	s.overrides, s.requestTimeout = smallLimits, impatientTimeout
	for _, id := range nodes {
		s.start(id, keepAll)
	}
	s.awaitCoordinator(busyGroups[0])
	s.producer, s.victim = s.awaitProducer(), s.d.node()
	s.probes.watch(s.d, s.create(stableTopic, topicSpec{retention: forever, extraAge: rarely, replicas: spread(3)}), s.producer)
	s.probes.watch(s.d, s.create(rollingTopic, topicSpec{retention: outageMax + time.Second, replicas: spread(3)}), s.producer)

	// Gathering this topic's leaders must stay within the limit on leader epochs.
	together := topicSpec{
		retention: forever,
		extraAge:  rarely,
		replicas:  slices.Repeat([][]nodeID{ledBy(s.victim)}, 3),
		configs:   map[string]string{"dedup.placement": "together"},
	}
	s.probes.watch(s.d, s.create("together", together), s.producer)

	for _, group := range busyGroups {
		s.probes.watchGroup(s.d, s.cluster, group, topicRef{name: stableTopic})
	}
	pause(3 * time.Second)
	s.awaitReplicas()
	return s
}

// spread returns the replicas of n partitions whose preferred leaders take turns.
func spread(n int) (replicas [][]nodeID) {
	for i := range n {
		replicas = append(replicas, ledBy(nodes[i%len(nodes)]))
	}
	return replicas
}

func ledBy(id nodeID) []nodeID { return append([]nodeID{id}, id.others()...) }

func (s *trial) awaitProducer() (producer batch.ProducerID) {
	s.eventually("a node gives a producer ID", func() (ok bool) {
		producer, ok = s.newProducer(s.d.node())
		return ok
	})
	return producer
}

// admin repeats an admin request on the nodes other than the victim until it has taken effect.
// repeated is the error of a request whose earlier attempt did.
func (s *trial) admin(what string, repeated *kerr.Error, request func(to nodeID) *op) {
	s.await(adminStalled, what, func() (*op, bool) {
		o := request(pick(s.d, s.victim.others()...))
		return o, o.ok() || repeated != nil && o.code == repeated.Code
	})
}

// create creates a topic, whose name gets a number if it was used before.
func (s *trial) create(name string, spec topicSpec) *route {
	if slices.Contains(s.names, name) {
		name += fmt.Sprint(len(s.names))
	}
	s.admin("create "+name, kerr.TopicAlreadyExists, func(to nodeID) *op { return s.createTopicAs(to, name, spec) })
	r := &route{cluster: s.cluster, topic: topicRef{name: name}, asked: s.d.node()}
	for _, replicas := range spec.replicas {
		r.leaders = append(r.leaders, leadership{leader: replicas[0]})
	}
	s.admin("describe "+name, nil, func(to nodeID) *op {
		o := s.describeTopic(to, name)
		r.topic.id = o.id
		return o
	})
	s.routes, s.names = append(s.routes, r), append(s.names, name)
	return r
}

// observe puts the leader epochs that the nodes know into the history.
func (s *trial) observe(routes []*route) {
	var all sync.WaitGroup
	for _, r := range routes {
		for _, id := range nodes {
			all.Go(func() { r.learn(s.describeTopic(id, r.topic.name)) })
		}
	}
	all.Wait()
}

// run is an episode: it calls begin, lets the fault last, and heals all disks and links. Meanwhile
// a topic is created whose preferred leader is the victim, which must become available too.
func (s *trial) run(e episode, begin func()) {
	routes := s.routes
	s.observe(routes)
	e.from = s.now()
	s.note("the fault begins")
	m := s.machines[s.victim]
	begin()
	faulty := m.process.Load()
	var late probes
	late.clients.Go(func() {
		pause(episodeLength / 5)
		spec := topicSpec{retention: forever, extraAge: rarely, replicas: [][]nodeID{ledBy(s.victim)}}
		late.watch(s.d, s.create("late", spec), s.producer)
	})
	for end := s.now() + episodeLength; s.now() < end; pause(time.Second) {
		s.restartExited(s.victim, keepAll)
	}
	if len(m.diskFaults) > 0 && faulty.disk.Hits() == faulty.hitsBefore {
		s.fail("the fault met no disk operation")
	}
	s.observe(routes)
	e.until = s.now()
	s.record(func(h *history) { h.episodes = append(h.episodes, e) })
	s.note("the fault ends")
	for _, id := range nodes {
		s.setDiskFaults(id)
		s.net.set(linkFault{}, linksOf(id)...)
	}
	late.stop()
}

// awaitReplicas waits until the leader of every partition has all replicas in its ISR.
func (s *trial) awaitReplicas() {
	for _, r := range s.routes {
		s.await(replicaBehind, r.topic.name, func() (last *op, done bool) {
			s.restartExited(s.victim, keepAll)
			for _, id := range nodes {
				last = s.describeTopic(id, r.topic.name)
				r.learn(last)
				if !last.ok() || slices.ContainsFunc(last.leaders, func(l leadership) bool { return l.leader < 0 || l.inSync < len(nodes) }) {
					return last, false
				}
			}
			return last, true
		})
	}
}

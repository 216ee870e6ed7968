//go:build integration

package nodesim

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

var (
	drillSeeds  = flag.Uint64("drill-seeds", 1, "number of seeds that each test of drills runs")
	clusterSize = flag.Int("nodes", 0, "size of the cluster in the episodes that allow it; 0: it changes with the seed")
	allFeatures = flag.Bool("all-features", false, "run each episode of the drills on all features")
)

// The rules of a drill, besides those of the checker.
const (
	deadEnd          rule = "the operator is at a dead end"
	intactNodeExited rule = "a node with an intact directory exited"
	groupSkips       rule = "a consumer group would skip records"
	factorForgotten  rule = "a restored topic has another replication factor"
	needlessLoss     rule = "a command proposed a loss although a majority is intact"
)

// drillSettings make the scrubber find silent corruption within an episode.
var drillSettings = map[string]string{"log.scrub.interval.ms": "10000", "transaction.state.log.num.partitions": "1"}

// defaultRetention are the settings of a node that the operator has not configured.
var defaultRetention = staticSettings{records: inherited, offsets: 7 * day}

// Each episode on its own loses only what a command has named, and ends with a healthy cluster.
// Without -all-features an episode runs on a third of the features, so that any three neighbors in
// drillEpisodes cover all of them.
func TestDrillEpisodes(t *testing.T) {
	t.Parallel()
	for i, e := range drillEpisodes {
		t.Run(e.name, func(t *testing.T) {
			for j, f := range features {
				if !*allFeatures && i%3 != j%3 {
					continue
				}
				t.Run(f.name, func(t *testing.T) {
					runDrills(t, func(seed uint64) script {
						return script{settings: drillSettings, feature: f, scenes: []scene{e.inTurn(seed - defaultFirstSeed)}}
					})
				})
			}
		})
	}
}

// So do random episodes, each on the cluster that the previous one has left.
func TestDrillSeeds(t *testing.T) {
	t.Parallel()
	runDrills(t, func(seed uint64) script {
		d := newRNG(^seed)
		return script{settings: drillSettings, scenes: randomScenes(d, drillEpisodes), feature: pick(d, features...)}
	})
}

// script is what one drill does.
type script struct {
	settings  map[string]string // beyond commonSettings
	diskBytes int64             // 0: unlimited
	extraAge  time.Duration     // of the segments of the feature's first topic
	feature   *feature
	scenes    []scene
	failover  *failover // ends a drill with mirrors; nil: a random one
	// shareGroups gives each topic with applications a share group, apart from stableTopic.
	shareGroups bool
	ordered     bool // the share groups have share.order=key
	// takeover, if not nil, replaces all other fields.
	takeover *takeoverScript
}

// scene is an episode, and the size of the cluster at its beginning.
type scene struct {
	drillEpisode
	size int
}

// inTurn returns the episode with one of its sizes. Consecutive turns cover all of them.
func (e drillEpisode) inTurn(turn uint64) scene {
	if slices.Contains(e.sizes, *clusterSize) {
		return scene{e, *clusterSize}
	}
	return scene{e, e.sizes[turn%uint64(len(e.sizes))]}
}

func randomScenes(d rng, from []drillEpisode) (scenes []scene) {
	for range max(*episodes, 2) {
		scenes = append(scenes, pick(d, from...).inTurn(d.Uint64()))
	}

	// A cluster does not shrink to a single node, so the small sizes come first.
	slices.SortStableFunc(scenes, func(a, b scene) int { return cmp.Compare(a.size, b.size) })
	return scenes
}

func runDrills(t *testing.T, choose func(seed uint64) script) {
	total := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*drillSeeds; seed++ {
		run := fmt.Sprint(strings.ReplaceAll(t.Name(), "/", " "), " seed ", seed)
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) {
			for what, n := range runDrill(t, run, seed, choose(seed)) {
				total[what] += n
			}
		}) {
			t.Logf("to run it again: go test -tags integration ./test/nodesim -run '%s' -first-seed %d -episodes %d -nodes %d -all-features -count 10 -dump DIR",
				t.Name(), seed, *episodes, *clusterSize)
		}
	}
	for _, what := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%8d %s", total[what], what)
	}
}

// drill is a cluster with bad disks and an operator. Only the test's goroutine changes it.
type drill struct {
	*cluster
	d        rng
	feature  *feature  // of the topics that the episodes harm
	standby  *standby  // nil unless they are mirrors
	takeover *takeover // nil unless the drill is one of two clusters
	members  []nodeID
	settings staticSettings // with which the nodes start
	// suspects are the nodes whose directory was corrupted or misused in this episode. No other node
	// may exit.
	suspects map[nodeID]bool
	// intactDisk is the directory of a single node before the corruption. It stands in for a backup.
	intactDisk *memfs.FS
	topics     []*drillTopic // that the clients write to
	// deadLetters is nil unless the drill has share groups, and queued has the topics with one.
	deadLetters *drillTopic
	queued      []*drillTopic
	ordered     bool     // see script
	clients     *probes  // nil while they are stopped
	committer   *session // of the client that commits offsets
	// commitsInDoubt is set by a command that may have lost or moved committed offsets.
	commitsInDoubt bool
	keysWarnedAt   int  // the length of the logs when a plan warned of forgotten keys, or 0
	lossForbidden  bool // see withoutLoss
	counts         map[string]int
}

// drillTopic is a topic and a client's knowledge of its leaders.
type drillTopic struct {
	*route
	spec topicSpec

	// A topic with a feature has two sets of applications. The background ones run with the drill's
	// clients, and the foreground ones in drill.write.
	feature                *feature
	background, foreground []*application

	mirror *mirrorState // nil unless it is a mirror of the scripted source
	queue  *queue       // nil without a share group

	// In a takeover, original is the source's topic of a mirror, and bookings is where readerGroup
	// writes the payments of a topic.
	original, bookings *drillTopic
}

func (t *drillTopic) partitions() int32 { return int32(len(t.spec.replicas)) }

func (t *drillTopic) isMirror() bool { return t.mirror != nil || t.original != nil }

// runDrill returns what happened how often.
func runDrill(t *testing.T, run string, seed uint64, sc script) (counts map[string]int) {
	watchdog := startWatchdog(run)
	defer watchdog.stop()
	synctest.Test(t, func(t *testing.T) {
		defer watchdog.feed()()
		if sc.takeover != nil {
			counts = playTakeover(t, run, seed, *sc.takeover)
		} else {
			counts = playDrill(t, run, seed, sc)
		}
	})
	return counts
}

// playDrill plays episodes until one fails.
func playDrill(t *testing.T, run string, seed uint64, sc script) (counts map[string]int) {
	s := newDrill(seed, sc)
	s.startNodes()
	stopStandby := func() {}
	if sc.feature.mirrored {
		stopStandby = s.startStandby()
	}
	s.createFirstTopics(sc)

	for _, e := range sc.scenes {
		if e.size == 1 && len(s.members) > 1 {
			continue // an earlier episode has added nodes
		}
		if len(s.members) != e.size && s.passes() {
			s.resize(e.size)
		}
		if s.passes() {
			s.play(e.drillEpisode)
		}
	}
	if s.standby != nil && s.passes() {
		s.failOver(sc.failover)
	}
	stopStandby()

	counts = s.finish(t, run)
	maps.Copy(counts, s.counts)
	idle := counts[recordsVerified] == 0 || counts[sc.feature.topicsChecked()] == 0 || sc.shareGroups && counts[succeeded(shareAck)] == 0
	idle = idle || sc.ordered && !sc.feature.isCompacted() && counts[ordersVerified] == 0
	if idle && !t.Failed() {
		t.Errorf("%s verified nothing: %v", run, counts)
	}
	return counts
}

// newDrill returns a drill whose nodes are down.
func newDrill(seed uint64, sc script) *drill {
	size, f := sc.scenes[0].size, sc.feature
	s := &drill{cluster: newCluster(seed), d: newRNG(seed).fork(), feature: f, suspects: map[nodeID]bool{}, counts: map[string]int{}}
	s.history.features = map[string]*feature{}
	s.history.policies = map[string]queuePolicy{}
	s.committer = s.newSession(s.d.fork(), busyGroups[0], stableTopic)
	s.overrides, s.operated, s.settings = sc.settings, true, keepAll
	s.ordered = sc.ordered
	if s.diskBytes = sc.diskBytes; s.diskBytes > 0 {
		s.freeUnit *= limitedFreeUnits
	}

	s.members = nodes[:min(size, len(nodes))]
	for _, id := range s.members {
		s.machines[id].disk = s.newDisk()
	}
	for len(s.members) < size {
		s.addMember()
	}
	if size == 1 {
		s.machines[1].configure = alone
	}
	return s
}

func (s *drill) startNodes() {
	s.startAll(s.members...)
	if len(s.members) > len(nodes) {
		s.repair() // waits for the nodes that join
	}
	s.awaitCoordinator(busyGroups[0])

	s.note("the feature is %s", s.feature.name)
	for key, value := range s.feature.clusterConfigs {
		s.alter(allBrokers, key, value)
	}
}

func (s *drill) createFirstTopics(sc script) {
	if sc.shareGroups {
		s.createDeadLetterTopic()
	}
	s.topics = []*drillTopic{
		s.createStableTopic(),
		s.createWith(s.feature, "payments", topicSpec{extraAge: sc.extraAge, minInSync: 2, replicas: s.anyPlacement(2)}),
	}
}

func (s *drill) createStableTopic() *drillTopic {
	return s.createWith(plain, stableTopic, topicSpec{extraAge: rarely, minInSync: 2, replicas: s.anyPlacement(1)})
}

// play runs an episode under load, lets the operator repair what it has left, and reads everything.
func (s *drill) play(e drillEpisode) {
	s.note("next episode: %s; the metadata leader is %v", e.name, s.metadataLeader())
	s.counts[fmt.Sprintf("episodes on %d nodes", len(s.members))]++
	s.startClients()
	pause(s.d.between(3*time.Second, 7*time.Second))
	e.play(s)
	s.note("the episode's faults have ended")
	healthy := s.repair()
	s.confirmDroppedKeyRuns()
	if s.stopClients(); healthy {
		s.verify(s.topics...)
		s.verifyCommit()
		for _, id := range s.members {
			s.awaitFreed(id, freeMax)
		}
	}
	clear(s.suspects)
	s.lossForbidden = false
}

// violate records the first violation of a rule.
func (c *cluster) violate(r rule, format string, args ...any) {
	detail := fmt.Sprintf("    %s %s\n", seconds(c.now()), fmt.Sprintf(format, args...))
	c.record(func(h *history) {
		if !slices.ContainsFunc(h.broken, func(v violation) bool { return v.rule == r }) {
			h.broken = append(h.broken, violation{rule: r, detail: detail})
		}
	})
}

// hasFailed reports whether the run has failed, without asking the checker.
func (s *drill) hasFailed() (failed bool) {
	s.record(func(h *history) { failed = len(h.failures)+len(h.broken) > 0 })
	return failed
}

// passes checks the history so far. A later loss could otherwise excuse an earlier violation.
func (s *drill) passes() (ok bool) {
	s.record(func(h *history) { ok = len(check(h).violations) == 0 })
	return ok
}

// startAll starts those of the nodes that are down.
func (s *drill) startAll(ids ...nodeID) {
	for _, id := range ids {
		if s.machines[id].process.Load() == nil {
			s.start(id, s.settings)
		}
	}
}

// awaitStart returns the moment that the brokers of the nodes are open, or else after a while.
func (s *drill) awaitStart(ids ...nodeID) {
	starting := func(id nodeID) bool { return s.machines[id].process.Load().broker.Load() == nil }
	for deadline := s.now() + 20*time.Second; slices.ContainsFunc(ids, starting) && s.now() < deadline; {
		pause(latency)
	}
}

// anyPlacement returns the replicas of some partitions.
func (s *drill) anyPlacement(partitions int) (replicas [][]nodeID) {
	for range partitions {
		replicas = append(replicas, s.anyReplicas())
	}
	return replicas
}

// anyReplicas returns three members in random order, or the only one.
func (s *drill) anyReplicas() []nodeID { return s.shuffled()[:min(len(s.members), len(nodes))] }

func (s *drill) anyMember() nodeID { return pick(s.d, s.members...) }

func (s *drill) membersBut(id nodeID) []nodeID {
	return filter(s.members, func(member nodeID) bool { return member != id })
}

// shuffled returns the members in random order.
func (s *drill) shuffled() []nodeID {
	ids := slices.Clone(s.members)
	s.d.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	return ids
}

// onMember repeats a request on each member in turn until one succeeds.
func (s *drill) onMember(what string, request func(to nodeID) *op) (last *op) {
	s.eventually(what, func() bool {
		return slices.ContainsFunc(s.members, func(to nodeID) bool {
			last = request(to)
			return last.ok()
		})
	})
	return last
}

// createWith creates a topic with the settings, the applications and the rule of a feature.
func (s *drill) createWith(f *feature, name string, spec topicSpec) *drillTopic {
	spec.configs = f.configs
	var t *drillTopic
	switch {
	case f == mirroredPayments:
		t = s.takeover.createOnBoth(name, spec)
	case f == payments:
		t = s.create(paymentsPrefix+name, spec)
		defer s.takeover.addPayments(t)
	case f.mirrored:
		t = s.createMirror(name, spec)
	default:
		t = s.create(name, spec)
	}

	t.feature = f
	t.background = s.newApplications(t, "app")
	t.foreground = s.newApplications(t, "job")
	s.record(func(h *history) { h.features[t.topic.name] = f })
	if s.deadLetters != nil && name != stableTopic {
		s.addQueue(t)
	}
	return t
}

// create creates a topic without applications. Its name gets a number unless it is stableTopic.
func (s *drill) create(name string, spec topicSpec) *drillTopic {
	if name != stableTopic {
		name += fmt.Sprint(s.serial.Add(1))
	}
	s.onMember(name+" is created", func(to nodeID) *op {
		if o := s.createTopicAs(to, name, spec); o.code != kerr.TopicAlreadyExists.Code {
			return o
		}
		return &op{}
	})
	return s.awaitTopic(name, spec)
}

// awaitTopic returns a topic once it exists.
func (s *drill) awaitTopic(name string, spec topicSpec) *drillTopic {
	described := s.onMember(name+" is described", func(to nodeID) *op { return s.describeTopic(to, name) })
	t := &drillTopic{route: &route{cluster: s.cluster, topic: topicRef{name, described.id}, asked: 1}, spec: spec}
	for _, replicas := range spec.replicas {
		t.leaders = append(t.leaders, leadership{leader: replicas[0]})
	}
	return t
}

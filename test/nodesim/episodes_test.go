//go:build integration

package nodesim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// drillEpisode is a storage fault or an operator's action. It begins on a healthy cluster with
// running clients, and may leave nodes down: drill.repair follows.
type drillEpisode struct {
	name  string
	sizes []int // of the clusters on which it can begin
	play  func(*drill)
}

// The sizes of clusters.
var (
	oneNode        = []int{1}
	threeNodes     = []int{3}
	anyCluster     = []int{3, 4, 5}
	withSpareNodes = []int{4, 5}
)

var drillEpisodes = []drillEpisode{
	{"bit flips on a running node", anyCluster, withoutLoss((*drill).flipWhileRunning)},
	{"corruption of a stopped node", anyCluster, withoutLoss((*drill).corruptStoppedNode)},
	{"corruption of the newest bytes with a follower behind", threeNodes, withoutLoss((*drill).corruptNewestBytes)},
	{"power loss with one node gone for good", anyCluster, withoutLoss((*drill).loseNodeInPowerCut)},
	{"corruption of a single node", oneNode, (*drill).corruptSingleNode},
	{"corruption of the newest bytes of a single node", oneNode, (*drill).corruptIdleSingleNode},
	{"segments are moved away and back", anyCluster, withoutLoss((*drill).moveSegmentsAway)},
	{"stale directory", threeNodes, withoutLoss((*drill).startStaleDirectory)},

	{"nodes join with other defaults", oneNode, (*drill).joinWithDefaults},
	{"compaction is set and reverted", anyCluster, (*drill).revertCompaction},
	{"idempotency keys are turned off and on", threeNodes, (*drill).learnKeys},
	{"duplicates under a size limit", threeNodes, (*drill).floodWithDuplicates},
	{"settings change under load", anyCluster, withoutLoss((*drill).changeSettings)},
	{"settings are omitted", threeNodes, withoutLoss((*drill).omitSettings)},

	{"connections stall", anyCluster, withoutLoss((*drill).stallConnections)},
	{"moves under load", anyCluster, withoutLoss((*drill).moveUnderLoad)},
	{"fewer replicas with one corrupt", anyCluster, (*drill).shrinkCorruptTopic},

	{"copy of one node", anyCluster, (*drill).startCopyOfNode},
	{"copy of the cluster", threeNodes, (*drill).startCopyOfCluster},
	{"lost majority", threeNodes, (*drill).loseMajority},
	{"lost majority after a leader has crashed", threeNodes, (*drill).recoverCrashedLeader},
	{"recovery on two survivors", threeNodes, (*drill).recoverTwoSurvivors},

	{"corruption of an only replica", anyCluster, (*drill).acceptLossOfOnlyReplica},
	{"corruption of the newest bytes of an only replica", anyCluster, (*drill).acceptLossOfEnd},
	{"move of a corrupt only replica", anyCluster, (*drill).moveCorruptReplica},
	{"corruption of one of two replicas", anyCluster, (*drill).corruptOneOfTwo},
	{"lost majority with a corrupt survivor", threeNodes, (*drill).recoverCorruptSurvivor},
	{"new disk dies", anyCluster, (*drill).loseNewDisk},
	{"second disk dies", threeNodes, (*drill).loseSecondDisk},

	{"incremental backups", anyCluster, (*drill).backUpIncrementally},
	{"bit flip in a backup", anyCluster, (*drill).flipBitInBackup},
	{"corruption while a backup holds files", anyCluster, (*drill).corruptDuringBackup},
	{"backup after an accepted loss", anyCluster, (*drill).backUpAfterLoss},
	{"restore of a corrupt backup", anyCluster, (*drill).restoreCorruptBackup},

	{"bad inodes", anyCluster, withoutLoss((*drill).startWithBadInodes)},
	{"crash while files are freed", anyCluster, withoutLoss((*drill).interruptFreeing)},
	{"unreadable page of an only replica", anyCluster, (*drill).acceptLossOfPage},
}

// withoutLoss marks an episode that harms only a minority, so that no command may propose a loss.
func withoutLoss(play func(*drill)) func(*drill) {
	return func(s *drill) {
		s.lossForbidden = true
		play(s)
	}
}

func (s *drill) anyEnding() ending { return pick(s.d, bySignal, byKill, byPowerCut) }

// writeSome has a few writes acknowledged by each topic.
func (s *drill) writeSome(topics ...*drillTopic) {
	for _, t := range topics {
		s.write(t, 1+s.d.IntN(3), 0)
	}
}

// fill writes to a new topic for long enough to give it several segments.
func (s *drill) fill(t *drillTopic) { s.write(t, 12, 1300*time.Millisecond) }

// fillAndConsume fills a new topic, and commits an offset for readerGroup. A loss at the start of the
// log affects the first offset, and a loss at its end the last.
func (s *drill) fillAndConsume(t *drillTopic) {
	s.fill(t)
	if t.isMirror() || t.bookings != nil {
		return // the copier or the applications commit its offsets
	}
	read := s.onMember(t.subject(0)+" is read", func(to nodeID) *op { return t.scan(to, 0, notFinal) })
	s.commitPosition(t.topic.name, 0, pick(s.d, min(1, read.highWatermark), read.highWatermark))
}

// anyTopic returns one of the clients' topics, mostly the newest, which has the drill's feature.
func (s *drill) anyTopic() *drillTopic {
	return pick(s.d, s.topics[len(s.topics)-1], pick(s.d, s.topics...))
}

// imageBeforeLastWrite writes to a topic, and returns the files of a node from just before that.
func (s *drill) imageBeforeLastWrite(t *drillTopic, id nodeID) image {
	s.write(t, 1, 0)
	earlier := imageOf(s.machines[id].disk)
	s.write(t, 1, 0)
	return earlier
}

// isolate cuts a node off from the others, so that it falls behind.
func (s *drill) isolate(id nodeID) (heal func()) { return s.breakLinksOf(id, linkFault{cut: true}) }

// freeze makes a node accept the connections of its peers and never respond, as a paused process does.
func (s *drill) freeze(id nodeID) (heal func()) {
	return s.breakLinksOf(id, linkFault{delay: time.Hour})
}

func (s *drill) breakLinksOf(id nodeID, fault linkFault) (heal func()) {
	s.note("the links of %v are %v", id, fault)
	s.net.set(fault, linksOf(id)...)
	return func() {
		s.note("the links of %v heal", id)
		s.net.reset(linksOf(id)...)
		s.net.set(linkFault{}, linksOf(id)...)
	}
}

// directoryOf returns the directory of partition 0 of a topic.
func (s *drill) directoryOf(t *drillTopic) string {
	return fmt.Sprintf("/groups/%016x/", s.firstPartition(t).Group)
}

// firstPartition returns the current metadata of a topic's partition 0.
func (s *drill) firstPartition(t *drillTopic) metadata.Partition {
	topic, _ := s.machines[t.spec.replicas[0][0]].process.Load().broker.Load().Node.Topics().ByName(t.topic.name)
	return topic.Partitions[0]
}

// flipWhileRunning flips bits in the files of a running node, mostly in its logs.
func (s *drill) flipWhileRunning() {
	victim := s.anyMember()
	for range 1 + s.d.IntN(3) {
		s.corrupt(victim, flippedBit, nil, pick(s.d, "/groups/", ""))
		pause(s.d.between(0, 2*time.Second))
	}
	if s.d.chance(50) {
		s.end(s.anyEnding(), victim)
	}
}

// corruptStoppedNode harms any files of a node after it, or the whole cluster, has gone down.
func (s *drill) corruptStoppedNode() {
	victim := s.anyMember()
	earlier := pick(s.d, nil, imageOf(s.machines[victim].disk))
	pause(s.d.between(0, 3*time.Second))
	s.end(s.anyEnding(), pick(s.d, []nodeID{victim}, s.members)...)
	for range 1 + s.d.IntN(2) {
		s.corrupt(victim, pick(s.d, allHarms...), earlier, "")
	}
	pause(s.d.between(0, 3*time.Second))
}

// corruptNewestBytes leaves the last records intact on one node only, which then starts last. The
// corrupted node and the one that is behind must not elect a leader without it.
func (s *drill) corruptNewestBytes() {
	order := s.shuffled()
	victim, behind := order[0], order[1]
	s.stopClients()
	heal := s.isolate(behind)
	s.writeSome(s.topics...)
	earlier := s.imageBeforeLastWrite(s.anyTopic(), victim)
	pause(pick(s.d, 0, 0, 0, 3*time.Second))
	s.end(pick(s.d, byKill, byPowerCut, byPowerCut), nodes...)
	heal()
	s.corrupt(victim, pick(s.d, flippedBit, flippedBit, lostSector), earlier, pick(s.d, "/wal/", "/wal/", ""))
	s.startAll(victim, behind)
	s.startClients()
	pause(s.d.between(0, 15*time.Second)) // an election waits 20 s for a missing voter
}

// loseNodeInPowerCut requires that the other nodes, with torn writes, serve again without an
// operator.
func (s *drill) loseNodeInPowerCut() {
	gone := s.anyMember()
	s.end(byPowerCut, s.members...)
	s.startAll(s.membersBut(gone)...)
	s.stopClients()
	s.verify(s.topics...)
	s.replaceDisk(gone)
}

// corruptSingleNode harms any file of a single node.
func (s *drill) corruptSingleNode() { s.corruptAfterIdling(pick(s.d, allHarms...), nil, "") }

// corruptIdleSingleNode flips a bit of the last write of a single node.
func (s *drill) corruptIdleSingleNode() {
	s.stopClients()
	earlier := s.imageBeforeLastWrite(s.anyTopic(), 1)
	s.corruptAfterIdling(flippedBit, earlier, pick(s.d, "/wal/", ""))
}

// corruptAfterIdling lets a single node idle before it goes down. Without other nodes, nothing can
// tell corruption of a write that was in flight from a torn write.
func (s *drill) corruptAfterIdling(what harm, earlier image, within string) {
	s.stopClients()
	pause(3 * time.Second)
	s.end(s.anyEnding(), 1)
	s.intactDisk = s.machines[1].disk.KillClone()
	s.corrupt(1, what, earlier, within)
}

// moveSegmentsAway starts a node without the segments of an only replica, whose last records may be
// only in the WAL.
func (s *drill) moveSegmentsAway() {
	t := s.createOnlyReplica()
	owner, dir := t.spec.replicas[0][0], dataDir+s.directoryOf(t)
	rename := func(from, to string) {
		s.end(s.anyEnding(), owner)
		s.note("%v: *%s in %s is renamed to *%s", owner, from, dir, to)
		disk := s.machines[owner].disk
		names, err := disk.List(dir)
		for _, name := range names {
			if base, ok := strings.CutSuffix(name, from); ok {
				err = errors.Join(err, disk.Rename(dir+name, dir+base+to))
			}
		}
		if err = errors.Join(err, disk.SyncDir(dir)); err != nil {
			s.fail("rename segments on %v: %v", owner, err)
		}
		s.startAll(owner)
	}
	s.writeSome(t)
	rename(".log", ".moved")
	pause(s.d.between(0, 5*time.Second))
	rename(".moved", ".log")
	s.replicate(t)
}

// startStaleDirectory restores a node from an earlier snapshot of its disk, while another node is
// behind and the only one with all records pauses.
func (s *drill) startStaleDirectory() {
	order := s.shuffled()
	victim, behind, intact := order[0], order[1], order[2]
	heal := s.isolate(behind)
	pause(pick(s.d, 0, 3*time.Second))
	if s.d.chance(50) {
		s.end(bySignal, victim)
	}
	snapshot := s.machines[victim].disk.CrashClone(100, nil)
	s.startAll(victim)
	s.writeSome(s.topics...)
	pause(3 * time.Second)
	s.end(s.anyEnding(), victim)
	heal()
	resume := s.freeze(intact)
	s.note("%v is restored from a snapshot", victim)
	s.boot(victim, byPowerCut, snapshot)
	s.suspects[victim] = true
	s.startAll(victim)
	pause(s.d.between(2*time.Second, 8*time.Second))
	resume()
	pause(3 * time.Second)
	if s.d.chance(50) {
		s.end(bySignal, intact)
	}
}

// joinWithDefaults adds two nodes whose log.retention.ms contradicts the first node's, and later
// corrects them. By their setting, all records expire meanwhile.
func (s *drill) joinWithDefaults() {
	s.grow(staticSettings{records: 2 * time.Second, offsets: keepAll.offsets})
	pause(10 * time.Second)
	for _, id := range nodes[1:] {
		s.end(bySignal, id)
		s.repair()
	}
}

// revertCompaction makes a topic compacted for a moment in which the cleaners are too slow to
// finish a pass. All its records have the same key.
func (s *drill) revertCompaction() {
	const cleanerRate = "log.cleaner.io.max.bytes.per.second"
	t := s.create("history", topicSpec{replicas: s.anyPlacement(1), configs: map[string]string{"max.compaction.lag.ms": "1000"}})
	w := &writer{drillTopic: t, key: "account"}
	for range 20 {
		w.write(0)
		pause(s.d.between(0, 800*time.Millisecond))
	}
	s.alter(allBrokers, cleanerRate, "1")
	pause(time.Second)
	s.alter(t.topic.name, "cleanup.policy", "compact")
	pause(s.d.between(time.Second, 5*time.Second))
	s.alter(t.topic.name, "cleanup.policy", "delete")
	pause(time.Second)
	s.alter(allBrokers, cleanerRate, "1000000000")
	s.end(s.anyEnding(), s.shuffled()[:s.d.IntN(len(s.members)+1)]...)
	s.repair()
	pause(5 * time.Second)
	s.verify(t)
}

// learnKeys turns idempotency keys off and on, after which the topic knows the keys of all its records.
func (s *drill) learnKeys() {
	t := s.create("corrections", topicSpec{replicas: s.anyPlacement(1), configs: map[string]string{"dedup.by": "key"}})
	w := &writer{drillTopic: t}
	originals := []*op{w.write(0)}
	s.alter(t.topic.name, "dedup.by", "none")
	if s.d.chance(50) {
		originals = append(originals, w.write(0))
	}
	s.alter(t.topic.name, "dedup.by", "key")
	if s.d.chance(50) {
		s.end(s.anyEnding(), t.leader(0))
	}

	s.eventually(t.subject(0)+" has learned its keys", t.hasLearnedKeys)
	for _, original := range originals {
		if resent := w.write(original.value); resent.offset != original.offset {
			s.fail("the resend of offset %d of %s has the offset %d", original.offset, t.subject(0), resent.offset)
		}
	}
	s.verify(t)
}

// hasLearnedKeys asks the leader of partition 0.
func (t *drillTopic) hasLearnedKeys() bool {
	req := rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: t.topic.name}, 0, -1)
	wire.RequestKeyStats(req)
	resp, _ := t.roundtrip(t.leader(0), req)

	if r, ok := resp.(*kmsg.ListOffsetsResponse); ok {
		if keys := wire.KeyStatsOf(&r.Topics[0].Partitions[0]); keys != nil {
			return keys.Unread == 0
		}
	}
	t.refresh()
	return false
}

// floodWithDuplicates resends the few records of a topic whose size limit they do not reach.
func (s *drill) floodWithDuplicates() {
	t := s.create("invoices", topicSpec{replicas: s.anyPlacement(1), configs: map[string]string{"dedup.by": "header", "retention.bytes": "6000"}})
	w := &writer{drillTopic: t}
	values := []int64{w.write(0).value, w.write(0).value}
	for range 300 {
		w.write(pick(s.d, values...))
		pause(30 * time.Millisecond)
	}
	s.verify(t)
}

// shrinkCorruptTopic lowers the replication factor to 1 before anything has noticed that one replica
// is corrupt. No command names a loss, so the replica that stays must be intact.
func (s *drill) shrinkCorruptTopic() {
	// Moving a mirror to chosen nodes would pin it, so that the cluster could not drop a corrupt replica.
	t := s.createWith(s.feature, "archive", topicSpec{replicas: s.anyPlacement(2), automatic: s.feature.mirrored})
	s.fill(t)

	// Balancing may have moved the partition since its creation.
	voters := convert[nodeID](metadata.NodesOf(s.firstPartition(t).Placement().Voters))
	victim := pick(s.d, t.leader(0), t.leader(0), pick(s.d, voters...))
	s.corrupt(victim, flippedBit, nil, s.directoryOf(t)+oldRecords)
	delete(s.suspects, victim)
	s.setReplicationFactor(t.topic.name, 1)
	if s.repair() {
		s.verify(t)
		s.setReplicationFactor(t.topic.name, len(nodes))
	}
}

// addCopy creates a machine with a copy of a node's disk, at another address.
func (s *drill) addCopy(original nodeID, join ...nodeID) nodeID {
	id := copyOf(original)
	s.note("%v is a copy of %v", id, original)
	s.machines[id] = &machine{disk: s.machines[original].disk.CrashClone(100, nil), boots: 100, configure: func(cfg *node.Config) {
		cfg.Founders, cfg.Join, cfg.NodeID = nil, nil, 0
		for _, other := range join {
			cfg.Join = append(cfg.Join, other.peerAddress())
		}
	}}
	return id
}

func copyOf(id nodeID) nodeID { return id + 100 }

// startCopyOfNode runs a copy of a node beside the original. Either may be told to exit.
func (s *drill) startCopyOfNode() {
	original := s.anyMember()
	copied := s.addCopy(original, s.membersBut(original)...)
	s.suspects[original] = true
	pause(pick(s.d, 0, 3*time.Second))
	s.startAll(copied)
	pause(s.d.between(time.Second, 10*time.Second))
	s.end(s.anyEnding(), copied)
	if s.machines[original].process.Load().exited.Load() {
		s.end(byKill, original)
	}
}

// startCopyOfCluster runs cold copies of all directories at new addresses, as a restore drill does.
// The operator may forget to fork them. The original nodes must not notice.
func (s *drill) startCopyOfCluster() {
	s.end(bySignal, nodes...)
	var copies []nodeID
	for _, id := range nodes {
		copies = append(copies, s.addCopy(id, copyOf(id.next()), copyOf(id.next().next())))
	}
	if s.d.chance(30) {
		for _, id := range copies {
			s.fork(id)
		}
	}
	s.repair()
	s.startAll(copies...)
	for _, original := range s.shuffled()[:2] {
		pause(s.d.between(3*time.Second, 6*time.Second))
		s.end(s.anyEnding(), copyOf(original))
		if s.d.chance(50) {
			s.note("%v gets the --join of its original", copyOf(original))
			s.machines[copyOf(original)].configure = joining(original)
			s.end(byKill, copyOf(original.next()))
		}
		s.startAll(copyOf(original))
	}
	pause(5 * time.Second)
	s.end(byKill, copies...)
}

// loseMajority loses two disks and recovers from the third, which may be behind. A topic is created
// between the two steps, and the survivor restarts while the emptied nodes return.
func (s *drill) loseMajority() {
	survivor := s.anyMember()
	heal := func() {}
	if s.d.chance(50) {
		heal = s.isolate(survivor)
		s.writeSome(s.topics...)
	}
	s.end(byPowerCut, survivor.others()...)
	heal()
	s.stopClients()
	s.end(s.anyEnding(), survivor)
	s.recoverMetadata(survivor, survivor.others()...)
	s.startAll(survivor)
	var early []*drillTopic
	if s.d.chance(70) {
		early = append(early, s.createWith(plain, "early", topicSpec{replicas: [][]nodeID{ledBy(survivor)}}))
	}
	s.recoverPartitions(survivor, survivor.others()...)
	s.writeSome(early...)
	s.topics = append(s.topics, early...)
	for _, id := range survivor.others() {
		s.replaceDisk(id)
		s.startAll(id)
	}
	if s.d.chance(70) {
		s.awaitStart(survivor.others()...)
		s.end(s.anyEnding(), survivor)
		pause(s.d.between(0, 8*time.Second))
	}
}

// recoverCrashedLeader recovers a partition from a former leader, whose log ends with entries that
// were never committed. The clients have gone on without that node, and the topic's other partition
// keeps all that they wrote to it.
func (s *drill) recoverCrashedLeader() {
	order := s.shuffled()
	survivor, lost := order[0], s.addNodes(2)
	t := s.createWith(s.feature, "split", topicSpec{replicas: [][]nodeID{{survivor, lost[0], lost[1]}, {order[1], order[2], lost[0]}}})
	s.writeSome(t)
	for i := range 2 { // more applications have more requests in flight
		t.background = append(t.background, s.newApplications(t, fmt.Sprintf("extra%d-", i))...)
	}
	s.addClients(t)
	pause(s.d.between(time.Second, 2*time.Second))

	followers := slices.Concat(both(survivor, lost[0]), both(survivor, lost[1]))
	s.note("%v is cut off from %v", survivor, lost)
	s.net.set(linkFault{cut: true}, followers...)
	pause(s.d.between(500*time.Millisecond, time.Second))
	s.end(pick(s.d, byKill, byPowerCut), survivor)
	s.net.reset(followers...)
	s.net.set(linkFault{}, followers...)

	pause(s.d.between(3*time.Second, 5*time.Second))
	s.end(byPowerCut, lost...)
	s.stopClients()
	t.background = t.background[:t.partitions()]
	s.startAll(survivor)
	s.awaitStart(survivor)
	s.recoverPartitions(survivor, lost...)

	for _, id := range lost {
		s.replaceDisk(id)
	}
	if s.repair() {
		s.decommission(lost)
	}
}

// recoverTwoSurvivors grows the cluster to five nodes and loses three. The operator recovers the
// metadata on both survivors instead of one, and later removes the added nodes.
func (s *drill) recoverTwoSurvivors() {
	added := s.addNodes(2)
	pause(15 * time.Second) // the balancer moves replicas to them
	if !s.repair() {
		return
	}
	order := s.shuffled()
	survivors, lost := order[:2], order[2:]
	s.end(byPowerCut, lost...)
	s.stopClients()
	s.end(s.anyEnding(), survivors...)
	for _, id := range survivors {
		s.recoverMetadata(id, lost...)
	}
	for _, id := range survivors {
		s.startAll(id)
		pause(s.d.between(0, 5*time.Second))
	}
	s.recoverPartitions(survivors[0], lost...)
	for _, id := range lost {
		s.replaceDisk(id)
		s.addJoin(id, survivors[0]) // the founders may all be lost
	}
	if s.repair() {
		s.decommission(added)
	}
}

// createOnlyReplica creates a topic with one replica that readerGroup has read.
func (s *drill) createOnlyReplica() *drillTopic {
	s.awaitBalancing()
	t := s.createWith(s.feature, "solo", topicSpec{replicas: [][]nodeID{{s.anyMember()}, {s.anyMember()}}})
	s.fillAndConsume(t)
	return t
}

// awaitBalancing returns once the cluster has balanced the replicas for each node that has joined, or else
// after a while. A new topic then stays on the nodes that its creator has chosen.
func (s *drill) awaitBalancing() {
	pending := func(id nodeID) bool {
		p := s.machines[id].process.Load()
		if p == nil || p.broker.Load() == nil {
			return false
		}
		return slices.ContainsFunc(p.broker.Load().Node.Topics().Nodes(), func(n metadata.Node) bool { return n.AwaitsBalancing })
	}
	for deadline := s.now() + repairMax; slices.ContainsFunc(s.members, pending) && s.now() < deadline; {
		pause(time.Second)
	}
}

// corruptOnlyReplica harms a file of a topic from createOnlyReplica whose name matches within.
func (s *drill) corruptOnlyReplica(t *drillTopic, what harm, within string) {
	pause(3 * time.Second)
	victim, dir := t.spec.replicas[0][0], s.directoryOf(t)
	s.end(s.anyEnding(), victim)
	s.corrupt(victim, what, nil, dir+within)
	s.startAll(victim)
}

// acceptLossOfOnlyReplica ends in accept-loss, which must leave a partition that can be replicated.
func (s *drill) acceptLossOfOnlyReplica() {
	t := s.createOnlyReplica()
	s.corruptOnlyReplica(t, pick(s.d, allHarms...), "")
	s.replicate(t)
}

// acceptLossOfEnd flips a bit in the newest segment of an only replica, so that accept-loss cuts the
// log at any entry, such as a commit marker.
func (s *drill) acceptLossOfEnd() {
	victim := s.anyMember()
	t := s.createWith(s.feature, "solo", topicSpec{extraAge: rarely, replicas: [][]nodeID{{victim}, {s.anyMember()}}})
	dir := s.directoryOf(t)
	s.writeSome(t)
	earlier := imageOf(s.machines[victim].disk)
	s.write(t, 3, 0)

	pause(3 * time.Second)
	s.end(s.anyEnding(), victim)
	s.corrupt(victim, flippedBit, earlier, dir+`.*\.(log|prefix)$`)
	s.replicate(t)
}

// moveCorruptReplica asks for more replicas of a partition whose only one is corrupt.
func (s *drill) moveCorruptReplica() {
	t := s.createOnlyReplica()
	s.corruptOnlyReplica(t, flippedBit, oldRecords)
	s.setReplicationFactor(t.topic.name, len(nodes))
	pause(5 * time.Second)
	s.replicate(t)
}

// replicate repairs a topic with fewer replicas, gives it three, and has another node serve it.
func (s *drill) replicate(t *drillTopic) {
	if !s.repair() {
		return
	}
	s.checkPosition(t)
	s.verify(t)
	s.setReplicationFactor(t.topic.name, len(nodes))
	if s.repair() {
		s.end(bySignal, t.spec.replicas[0][0])
		s.verify(t)
		s.topics = append(s.topics, t)
	}
}

// corruptOneOfTwo flips a bit in the last entries of one of two replicas, which no patch can repair.
func (s *drill) corruptOneOfTwo() {
	pair := s.shuffled()[:2]
	victim := pick(s.d, pair...)
	t := s.createWith(s.feature, "pair", topicSpec{extraAge: rarely, replicas: [][]nodeID{pair, s.shuffled()[:2]}})
	s.writeSome(t)
	pause(3 * time.Second)
	earlier := imageOf(s.machines[victim].disk)
	s.writeSome(t)
	pause(3 * time.Second)
	dir := s.directoryOf(t)
	s.end(s.anyEnding(), victim)
	s.corrupt(victim, flippedBit, earlier, dir+oldRecords)
	s.replicate(t)
}

// recoverCorruptSurvivor loses two disks, and corrupts a partition on the third.
func (s *drill) recoverCorruptSurvivor() {
	survivor, dir := s.anyMember(), s.directoryOf(s.anyTopic())
	s.end(byPowerCut, survivor.others()...)
	s.stopClients()
	pause(3 * time.Second)
	s.end(s.anyEnding(), survivor)
	s.corrupt(survivor, pick(s.d, allHarms...), nil, dir)
	s.recoverMetadata(survivor, survivor.others()...)
	s.startAll(survivor)
	s.recoverPartitions(survivor, survivor.others()...)
	for _, id := range survivor.others() {
		s.replaceDisk(id)
	}
}

// loseNewDisk replaces a disk, and loses the new one too while it is being filled.
func (s *drill) loseNewDisk() {
	victim := s.anyMember()
	for range 2 + s.d.IntN(2) {
		s.end(byPowerCut, victim)
		s.replaceDisk(victim)
		s.startAll(victim)
		pause(s.d.between(0, 6*time.Second))
	}
}

// loseSecondDisk loses a disk while the replacement of another is being admitted or filled.
func (s *drill) loseSecondDisk() {
	order := s.shuffled()
	first, second, survivor := order[0], order[1], order[2]
	s.end(byPowerCut, first)
	s.replaceDisk(first)
	s.startAll(first)
	s.awaitStart(first)
	pause(s.d.between(0, time.Second>>s.d.IntN(7)))
	s.end(byPowerCut, second)
	s.stopClients()
	pause(10 * time.Second)
	if status, _ := operate(s, survivor, adminapi.DescribeStatus, adminapi.StatusArguments{}); !status.Current {
		s.end(bySignal, survivor, first)
		s.recoverMetadata(survivor, second)
		read := len(s.logs.String())
		s.startAll(survivor, first)
		s.awaitStart(survivor)
		// The operator has not compared the survivors' logs, and follows the advice if that was a mistake.
		if strings.Contains(s.logs.String()[read:], fmt.Sprintf("node %d has newer metadata", first)) {
			s.counts["operator: recovers the newer survivor instead"]++
			s.end(bySignal, first)
			s.recoverMetadata(first, second)
			s.startAll(first)
		}
	}
	s.recoverPartitions(survivor, second)
	s.replaceDisk(second)
}

//go:build integration

package nodesim

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

const (
	// deadAfter is node.dead.ms.
	deadAfter = 8 * time.Second
	// balancedAfter is when the cluster has begun to balance for a node that has joined or returned.
	balancedAfter = 13 * time.Second
	// longFault is long enough for a client that it stops to exceed outageMax.
	longFault = outageMax + 5*time.Second
	// noRolls is a segment age above the time between the old records and the markers of their
	// transactions. Each segment takes several blocks, so rolls would let the clients fill a disk.
	noRolls = 2 * oldAge
	// bulkPerNode is what a bulk topic with three replicas takes on an average disk.
	bulkPerNode = 10 << 20
)

// outageEpisodes run on limited disks, and must not stop what a healthy majority can serve.
var outageEpisodes = []drillEpisode{
	{"dead node with full disks", withSpareNodes, watched((*watch).loseNodeOfFullCluster)},
	{"dead node with roomy disks", withSpareNodes, watched((*watch).loseNodeOfRoomyCluster)},
	{"rebuild on a disk over half full", anyCluster, watched((*watch).rebuildLargeReplica)},
	{"coordinator below its low-water mark", anyCluster, watched((*watch).fillCoordinator)},
	{"disk without free space", anyCluster, watched((*watch).exhaustDisk)},
	{"disk shrinks during a copy", anyCluster, watched((*watch).occupyDuringCopy)},
	{"disk fills during an evacuation", withSpareNodes, watched((*watch).fillDuringEvacuation)},
	{"smaller disk", anyCluster, watched((*watch).replaceWithSmallerDisk)},
	{"small node joins", []int{3, 4}, watched((*watch).joinSmallNode)},
	{"decommission with full disks", withSpareNodes, watched((*watch).decommissionFromFullCluster)},
	{"more replicas than fit", anyCluster, watched((*watch).raiseReplicationFactor)},
	{"canceled moves", anyCluster, watched((*watch).cancelMoves)},
	{"voter far behind", threeNodes, watched((*watch).outrunVoter)},
	{"new replica far behind", []int{4}, watched((*watch).outrunNewReplica)},
	{"restore with a small disk", threeNodes, watched((*watch).restoreWithSmallDisk)},
	{"coordinator restarts", anyCluster, watched((*watch).restartCoordinators)},
	{"coordinator dies with an only replica", anyCluster, watched((*watch).loseParticipant)},
}

// everydayOutages are the episodes that TestOutageEpisodes runs by default.
var everydayOutages = []string{
	"dead node with full disks", "rebuild on a disk over half full", "coordinator below its low-water mark",
	"disk shrinks during a copy", "smaller disk", "canceled moves", "restore with a small disk",
	"coordinator restarts", "coordinator dies with an only replica", "new replica far behind",
}

func outageScript(f *feature, scenes ...scene) script {
	settings := with(withShareSettings(drillSettings), "node.dead.ms", fmt.Sprint(deadAfter.Milliseconds()))
	settings["disk.low.water.bytes"] = fmt.Sprint(drillLowWater)
	settings["disk.reserve.bytes"] = fmt.Sprint(drillLowWater / 4)
	settings["transaction.state.log.num.partitions"] = "2"
	settings["wal.bytes"] = "32768"
	delete(settings, "log.scrub.interval.ms")

	return script{settings: settings, diskBytes: roomyDisk, extraAge: noRolls, feature: f, scenes: scenes, shareGroups: true}
}

// In each episode, partitions with a healthy majority accept writes and transactions and serve their
// share groups, every transaction ends, and no copy fills a disk. Without -all-features the seed
// selects one feature.
func TestOutageEpisodes(t *testing.T) {
	t.Parallel()
	for i, e := range outageEpisodes {
		if !*allFaults && !*allFeatures && !slices.Contains(everydayOutages, e.name) {
			continue
		}

		t.Run(e.name, func(t *testing.T) {
			for j, f := range features {
				if !*allFeatures && j != (i+int(*firstSeed))%len(features) {
					continue
				}
				t.Run(f.name, func(t *testing.T) {
					runDrills(t, func(seed uint64) script { return outageScript(f, e.inTurn(seed-defaultFirstSeed+uint64(i))) })
				})
			}
		})
	}
}

// The same holds for random episodes, each on the cluster that the previous one has left.
func TestOutageSeeds(t *testing.T) {
	t.Parallel()
	runDrills(t, func(seed uint64) script {
		d := newRNG(^seed)
		return outageScript(pick(d, features...), randomScenes(d, outageEpisodes)...)
	})
}

// createBulk creates a topic of the drill's feature that holds nearly all data of the cluster. It
// has two partitions for each node, which the cluster places.
func (w *watch) createBulk(factor int) *drillTopic {
	replicas := slices.Repeat([][]nodeID{w.members[:factor]}, 2*len(w.members))
	return w.createLarge(topicSpec{replicas: replicas, automatic: true}, bulkPerNode/(2*len(nodes)))
}

// createLarge creates a topic of the drill's feature, and fills each partition with some bytes.
func (w *watch) createLarge(spec topicSpec, bytes int) *drillTopic {
	const recordBytes = 64 << 10

	t := w.createTemporary(w.feature, "bulk", spec)
	t.foreground = t.foreground[:min(2, t.partitions())]
	w.writeSome(t)
	for partition := range t.partitions() {
		producer := &writer{drillTopic: t, partition: partition, padding: recordBytes}
		for range bytes / recordBytes {
			producer.write(0)
		}
	}

	w.probeWrites(t)
	if t.spec.configs["cleanup.policy"] == "compact" {
		pause(6 * time.Second) // the records move to prefix files, which are copied in another way
		w.alter(t.topic.name, "max.compaction.lag.ms", "15000")
	}
	return t
}

// awaitLog waits for a message after the bytes of the logs that were read, which shows that a fault
// has had its effect.
func (w *watch) awaitLog(read int, message string) {
	w.eventually("a node logs: "+message, func() bool { return strings.Contains(w.logs.String()[read:], message) })
}

// throttle makes the copies of a bulk topic take several seconds.
func (w *watch) throttle() (lift func()) {
	w.alter(allBrokers, "replica.catchup.rate", fmt.Sprint(bulkPerNode/32))
	return func() { w.alter(allBrokers, "replica.catchup.rate", fmt.Sprint(roomyDisk)) }
}

// requireExplanation requires that `oncemq cluster status` says that copies wait for disk space.
func (w *watch) requireExplanation() {
	w.insist("learn why the cluster waits", func() error {
		status, err := operate(w.drill, w.anyMember(), adminapi.DescribeStatus, adminapi.StatusArguments{Listed: 1})
		if err == nil && status.WaitingForSpace == 0 {
			return fmt.Errorf("no copy is said to wait for space: %+v", status.Partitions)
		}
		return err
	})
}

// loseNodeOfFullCluster loses a node whose replicas do not fit on the others. Once it is back, the
// cluster must become healthy on the disks that it has.
func (w *watch) loseNodeOfFullCluster() {
	w.createBulk(3)
	w.limitDisks(79 + w.d.Int64N(6))

	victim := w.anyMember()
	w.end(w.anyEnding(), victim)
	pause(deadAfter + longFault)
	w.requireExplanation()

	w.startAll(victim)
	pause(balancedAfter)
	w.settle()
}

// loseNodeOfRoomyCluster requires that caution about space does not prevent an evacuation that fits.
func (w *watch) loseNodeOfRoomyCluster() {
	w.createBulk(3)
	w.limitDisks(40)

	victim := w.anyMember()
	w.end(w.anyEnding(), victim)
	w.insist("wait for the evacuation", func() error {
		status, err := operate(w.drill, w.membersBut(victim)[0], adminapi.DescribeStatus, adminapi.StatusArguments{Listed: 1})
		for _, n := range status.Nodes {
			if nodeID(n.ID) == victim && n.Replicas > 0 {
				return fmt.Errorf("%v has %d replicas: %+v", victim, n.Replicas, status.Partitions)
			}
		}
		return err
	})

	w.startAll(victim)
	pause(balancedAfter)
	w.settle()
}

// rebuildLargeReplica corrupts a replica that does not fit on its disk twice. The cluster must
// rebuild it on that disk.
func (w *watch) rebuildLargeReplica() {
	t := w.createLarge(topicSpec{replicas: w.anyPlacement(1)}, bulkPerNode)
	w.limitDisks(59 + w.d.Int64N(15))

	victim, dir := pick(w.d, t.spec.replicas[0]...), w.directoryOf(t)
	w.end(bySignal, victim)
	w.flipBeyondPatching(victim, dir)

	read := len(w.logs.String())
	w.startAll(victim)
	w.awaitLog(read, "rebuilding replica")
	w.settle()
}

// flipBeyondPatching flips a bit in the last entry of a stopped replica, or in its compacted prefix.
func (w *watch) flipBeyondPatching(id nodeID, dir string) {
	disk, files := w.machines[id].disk, image{}
	files.read(disk, path.Join(dataDir, dir))

	var largest string
	for name, content := range files {
		if len(content) > len(files[largest]) {
			largest = name
		}
	}

	w.note("on %v a bit flips at the end of %s", id, largest)
	if err := flippedBit.apply(disk, largest, nil, files[largest], len(files[largest])-1, w.d); err != nil {
		w.fail("corrupt %s on %v: %v", largest, id, err)
	}
}

// fillCoordinator leaves a transaction coordinator enough space for consumer groups, but not for
// batches.
func (w *watch) fillCoordinator() {
	w.limitDisks(50)
	read := len(w.logs.String())
	release := w.occupy(w.coordinatorOf(w.transactionalID), drillLowWater*9/10)
	w.awaitLog(read, lowSpaceWarning)
	pause(longFault)
	release()
}

// exhaustDisk takes a node below the free space floor, where it may also restart.
func (w *watch) exhaustDisk() {
	w.limitDisks(50)
	victim := pick(w.d, w.coordinatorOf(w.transactionalID), w.anyMember())
	release := w.occupy(victim, pick[int64](w.d, 0, drillLowWater/16))
	if w.d.chance(30) {
		w.end(byKill, victim)
		w.startAll(victim)
	}
	pause(longFault)
	release()
}

// occupyDuringCopy has another program take the space with which a copy was planned. That program
// stays well above the low-water mark, and so must the copy.
func (w *watch) occupyDuringCopy() {
	t := w.createBulk(1)
	w.shrinkDisks(func(int64) int64 { return 2 * bulkPerNode })

	lift := w.throttle()
	w.setReplicationFactor(t.topic.name, 3)
	release := w.occupy(w.anyMember(), 6*drillLowWater)
	pause(time.Second)
	lift()
	pause(longFault)
	release()
}

// fillDuringEvacuation has another program fill a disk that receives the replicas of a dead node.
// Some partitions then have a healthy majority, and others do not.
func (w *watch) fillDuringEvacuation() {
	w.createBulk(3)
	w.limitDisks(55)

	order := w.shuffled()
	lift := w.throttle()
	w.end(w.anyEnding(), order[0])
	pause(deadAfter + w.d.between(0, 3*time.Second))

	release := w.occupy(order[1], pick[int64](w.d, 0, drillLowWater*9/10))
	pause(longFault)
	release()
	lift()
}

// replaceWithSmallerDisk gives a node an empty disk on which its replicas do not fit.
func (w *watch) replaceWithSmallerDisk() {
	w.createBulk(3)
	w.limitDisks(70)

	victim := w.anyMember()
	used := w.usedBytes(victim)
	w.end(byPowerCut, victim)
	w.replaceDisk(victim)
	w.resizeDisk(victim, used*(70+w.d.Int64N(20))/100)

	w.startAll(victim)
	pause(longFault)
	w.requireExplanation()
}

// joinSmallNode adds a node that cannot hold an equal share. Balancing must end all the same.
func (w *watch) joinSmallNode() {
	w.createBulk(3)
	w.limitDisks(70)

	added := w.addMember()
	w.resizeDisk(added, bulkPerNode*(60+w.d.Int64N(20))/100)
	w.startAll(added)
	pause(balancedAfter)
	w.settle()
}

// decommissionFromFullCluster removes a node whose replicas fit on the others only once their disks
// are enlarged.
func (w *watch) decommissionFromFullCluster() {
	w.createBulk(3)
	w.limitDisks(82)

	leaving := pick(w.d, w.members[2:]...) // the clients need two of their bootstrap servers
	w.beginDecommission(leaving)
	pause(longFault)
	w.requireExplanation()

	w.enlargeDisks()
	w.settle()
	w.end(byKill, leaving)
}

// raiseReplicationFactor asks for more replicas than the disks hold. If the cluster rejects that, the
// operator names the nodes instead.
func (w *watch) raiseReplicationFactor() {
	t := w.createBulk(2)
	w.limitDisks(75)

	arguments := adminapi.ReplicationFactorArguments{Topic: t.topic.name, Factor: int16(len(w.members))}
	if _, err := operate(w.drill, w.anyMember(), adminapi.SetReplicationFactor, arguments); err != nil {
		w.note("the replication factor is rejected: %v", err)
		for partition := range t.partitions() {
			w.move(t, partition, w.shuffled())
		}
	}

	pause(longFault)
	w.requireExplanation()
}

// cancelMoves moves a partition to a node that cannot hold it, and cancels the move while it copies
// or waits. The node must get its space back.
func (w *watch) cancelMoves() {
	order := w.shuffled()
	target := order[2]
	t := w.createLarge(topicSpec{replicas: [][]nodeID{order[:2]}}, bulkPerNode)
	used := w.usedBytes(target)
	w.resizeDisk(target, used+bulkPerNode*9/10)
	pause(time.Second) // the node notices

	for range 3 {
		w.move(t, 0, pick(w.d, order[:3], order[1:3], order[2:3]))
		pause(w.d.between(0, 8*time.Second>>w.d.IntN(6)))
		if w.d.chance(30) {
			w.restartAny()
		}
		w.cancelMove(t)
	}

	w.settle()
	w.eventually(target.String()+" has deleted its copy", func() bool { return w.usedBytes(target) < used+bulkPerNode/4 })
}

// cancelMove cancels the move of partition 0, with Kafka's request or with that of `oncemq`.
func (w *watch) cancelMove(t *drillTopic) {
	if w.d.chance(50) {
		w.move(t, 0, nil)
		return
	}

	w.note("the operator cancels the moves of %s", t.topic.name)
	w.insist("cancel the moves", func() error {
		_, err := operate(w.drill, w.anyMember(), adminapi.CancelMoves, adminapi.CancelArguments{Topic: t.topic.name})
		return err
	})
}

// outrunVoter stops a node while the others compact. It then needs their prefix files, which do not
// fit beside its own.
func (w *watch) outrunVoter() {
	t := w.createLarge(topicSpec{replicas: w.anyPlacement(1)}, bulkPerNode)
	victim := w.anyMember()
	w.end(w.anyEnding(), victim)
	w.resizeDisk(victim, w.usedBytes(victim)*100/(60+w.d.Int64N(15)))
	w.compactWithout(t, victim)
}

// outrunNewReplica does the same to a replica that has copied most of the log, but does not vote yet.
func (w *watch) outrunNewReplica() {
	order := w.shuffled()
	victim := order[3]
	t := w.createLarge(topicSpec{replicas: [][]nodeID{order[:3]}}, bulkPerNode)

	lift := w.throttle()
	w.move(t, 0, order)
	w.eventually("most of the log is copied", func() bool { return w.usedBytes(victim) > bulkPerNode*7/10 })
	w.end(bySignal, victim)
	lift()

	w.resizeDisk(victim, bulkPerNode*3/2)
	w.compactWithout(t, victim)
}

// compactWithout compacts a topic while a node is down. That node must then catch up on its disk.
func (w *watch) compactWithout(t *drillTopic, victim nodeID) {
	w.alter(t.topic.name, "cleanup.policy", "compact")
	w.alter(t.topic.name, "max.compaction.lag.ms", "3000")
	pause(10 * time.Second)

	// A leader keeps obsolete segments for a follower only until it restarts.
	for _, id := range w.membersBut(victim) {
		w.end(bySignal, id)
		w.startAll(id)
		pause(3 * time.Second)
	}
	w.settle()
}

// restoreWithSmallDisk restores a backup, and adds two nodes of which one is too small. The topics
// must grow without a command as far as they fit, and further once that disk is enlarged.
func (w *watch) restoreWithSmallDisk() {
	w.createBulk(3)
	w.probes.stop()
	if !w.newBackup().restoreAlone(false) {
		return
	}
	for _, t := range w.created {
		t.forgetLeaders()
	}

	w.resizeDisk(pick(w.d, nodes[1:]...), bulkPerNode*(70+w.d.Int64N(30))/100)
	w.joinSingleNode(w.settings)
	w.awaitStart(w.members...)
	w.startProbes()
	pause(longFault)
	w.requireExplanation()

	w.enlargeDisks()
	if w.settle() {
		factors := w.replicationFactors()
		for topic := range factors {
			factors[topic] = len(nodes)
		}
		w.checkFactors(factors)
	}
}

// restartCoordinators restarts the coordinator of an abandoned transaction at intervals that are
// shorter than the transaction's timeout.
func (w *watch) restartCoordinators() {
	t := w.createTemporary(transactional, "abandoned", topicSpec{replicas: w.anyPlacement(2)})
	p := w.newProbe(w.d.fork(), t, w.d.chance(50))
	p.timeout = 20 * time.Second
	open := w.begin(w.d, p)
	w.probes.clients.Go(func() { w.requireEnd(p, open) })

	for end := w.now() + p.timeout + outageMax; w.now() < end; {
		pause(w.d.between(6*time.Second, 12*time.Second))
		coordinator := w.coordinatorOf(p.name)
		w.end(w.anyEnding(), coordinator)
		w.startAll(coordinator)
	}
}

// loseParticipant commits a transaction on an only replica, and abandons the next on a healthy
// topic. The node with that replica and the coordinator dies before it can record much about either.
func (w *watch) loseParticipant() {
	healthy := w.createTemporary(transactional, "abandoned", topicSpec{replicas: w.anyPlacement(1)})
	p := w.newProbe(w.d.fork(), healthy, w.d.chance(50))
	victim := w.coordinatorOf(p.name)
	p.drillTopic = w.createTemporary(transactional, "solo", topicSpec{replicas: [][]nodeID{{victim}}})

	// On a slow disk, the second transaction begins before the first has its marker.
	w.setDiskFaults(victim, errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}, Delay: 20 * time.Millisecond})
	w.eventually("the first transaction commits", func() bool { return p.step(w.d) })

	p.drillTopic = healthy
	clear(p.sequences)
	open := w.begin(w.d, p)
	pause(w.d.between(0, time.Second>>w.d.IntN(8)))
	w.end(pick(w.d, byKill, byPowerCut), victim)
	w.setDiskFaults(victim)
	w.requireEnd(p, open)
}

//go:build integration

package nodesim

import (
	"cmp"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// electionsMax allows a partition to leave a bad node twice, in case the balancer gives it back,
// and one election without a winner.
const electionsMax = 4

// partialFault is a fault that leaves a majority of the nodes healthy. inject runs it as an
// episode, and returns when it has ended.
type partialFault struct {
	name   string
	inject func(*trial, episode)
}

// faultFamilies returns all faults. A random run picks a family first, so that the large families
// do not crowd out the others.
func faultFamilies() [][]partialFault {
	return [][]partialFault{
		{
			{"retries while a follower is isolated", stuckRetries(func(s *trial) { s.net.set(linkFault{cut: true}, linksOf(s.victim)...) })},
			{"retries while a follower's disk hangs", stuckRetries(func(s *trial) { s.setDiskFaults(s.victim, errfs.Fault{Kinds: syncs, Hang: true}) })},
		},
		{
			{"all disks are slow", slowDisks(allSlow)},
			{"one disk is slow", slowDisks(victimSlow)},
			{"failover while all disks are slow", slowDisks(allSlowAndVictimIsolated)},
		},
		linkFaults("loses large packets", linkFault{writeMax: packetBytes}),
		{
			{"full follower and DeleteRecords", fullFollower(deleteAllRecords)},
			{"full follower and retention", fullFollower(shortenRetention)},
			{"full follower and DeleteTopics", fullFollower(deleteWholeTopic)},
		},
		{{"slow start after a shutdown", slowStart(false)}, {"slow start after a power loss", slowStart(true)}},
		diskFaults(),
		slices.Concat(
			linkFaults("is cut", linkFault{cut: true}),
			linkFaults("lags", linkFault{delay: 2 * time.Second}),
			linkFaults("crawls", linkFault{rate: 2000}),
			[]partialFault{{"link is reset again and again", flappingLink}, {"metadata leader lags more and more", creepingLag}},
		),
	}
}

var syncs = []errfs.Kind{errfs.OpSyncData, errfs.OpSyncDir}

// stuckRetries has impatient producers retry large batches to a partition that needs all three
// replicas, while one of its followers is frozen.
func stuckRetries(freeze func(*trial)) func(*trial, episode) {
	const producers, recordBytes = 16, 200 << 10
	return func(s *trial, e episode) {
		r := s.create("strict", topicSpec{retention: forever, extraAge: rarely, minInSync: 3, replicas: [][]nodeID{ledBy(s.victim.next())}})
		s.awaitReplicas()
		var records []record
		for range producers {
			rec := s.newRecord(s.awaitProducer(), 0, 0)
			rec.padding, rec.timeout = recordBytes, time.Second
			records = append(records, rec)
		}
		var retrying probes
		s.run(e, func() {
			freeze(s)
			for _, rec := range records {
				retrying.repeat(s.d, retryPause, func(rng) bool {
					return !r.toLeader(0, func(to nodeID) *op { return s.produce(to, r.topic, 0, rec) }).ok()
				})
			}
		})
		retrying.stop()
		for _, rec := range records {
			rec.timeout = 0
			r.commit(0, rec)
		}
	}
}

// slowScope says which disks are slow.
type slowScope int

const (
	victimSlow slowScope = iota
	allSlow
	allSlowAndVictimIsolated
)

// slowDisks slows every sync while more partitions are busy than a node has flushers, so that a
// write waits longer for a flusher than an election timeout.
func slowDisks(scope slowScope) func(*trial, episode) {
	const partitions, syncTime = 60, 400 * time.Millisecond
	return func(s *trial, e episode) {
		var wide probes
		wide.watch(s.d, s.create("wide", topicSpec{retention: forever, extraAge: rarely, replicas: spread(partitions)}), s.producer)
		s.awaitReplicas()
		slow := nodes
		switch scope {
		case victimSlow:
			slow = []nodeID{s.victim}
		case allSlow:
			e.electionsMax = 1 // no node would do better, but the balancer may have work left
		}
		s.run(e, func() {
			for _, id := range slow {
				s.setDiskFaults(id, errfs.Fault{Kinds: syncs, Delay: syncTime})
			}
			if scope == allSlowAndVictimIsolated {
				pause(3 * time.Second) // for the flushers' queues to fill
				s.net.set(linkFault{cut: true}, linksOf(s.victim)...)
			}
		})
		wide.stop()
	}
}

// linkFaults returns a fault on one direction of the victim's links, or of one of them.
func linkFaults(what string, fault linkFault) (family []partialFault) {
	for _, direction := range []struct {
		name  string
		links func(victim, a, b nodeID) []link
	}{
		{"outbound traffic", func(victim, a, b nodeID) []link { return []link{{victim, a}, {victim, b}} }},
		{"inbound traffic", func(victim, a, b nodeID) []link { return []link{{a, victim}, {b, victim}} }},
		{"all traffic", func(victim, _, _ nodeID) []link { return linksOf(victim) }},
		{"one link", func(victim, a, _ nodeID) []link { return []link{{victim, a}} }},
	} {
		family = append(family, partialFault{direction.name + " " + what, func(s *trial, e episode) {
			peers := s.victim.others()
			first := s.d.IntN(2)
			s.run(e, func() { s.net.set(fault, direction.links(s.victim, peers[first], peers[1-first])...) })
		}})
	}
	return family
}

// creepingLag delays the metadata leader's traffic by up to 2 s, in steps that cause no election.
func creepingLag(s *trial, e episode) {
	s.eventually("the metadata group has a leader", func() bool {
		leader := s.metadataLeader()
		s.victim = cmp.Or(leader, s.victim)
		return leader != 0
	})
	peers := s.victim.others()
	s.run(e, func() {
		const step = 500 * time.Millisecond
		for delay := step; delay <= 2*time.Second; delay += step {
			s.net.set(linkFault{delay: delay}, link{s.victim, peers[0]}, link{s.victim, peers[1]})
			pause(step)
		}
	})
}

// flappingLink breaks the connections between the victim and one peer, which dial again.
func flappingLink(s *trial, e episode) {
	var resets probes
	broken := link{s.victim, pick(s.d, s.victim.others()...)}
	s.run(e, func() {
		resets.repeat(s.d, time.Second, func(rng) bool {
			s.net.reset(broken)
			return true
		})
	})
	resets.stop()
}

// diskFaults returns a hang, a crawl and a failure of each operation of the victim's disk. Those
// on open files also come for the state file alone, and for one partition.
func diskFaults() (family []partialFault) {
	add := func(kind errfs.Kind, where string, path func(*trial) string) {
		for _, mode := range []struct {
			name  string
			fault errfs.Fault
		}{{"hangs", errfs.Fault{Hang: true}}, {"crawls", errfs.Fault{Delay: 3 * time.Second}}, {"fails", errfs.Fault{Errno: syscall.EIO}}} {
			family = append(family, partialFault{fmt.Sprint(kind, where, " ", mode.name), func(s *trial, e episode) {
				fault := mode.fault
				fault.Kinds, fault.Path = []errfs.Kind{kind}, path(s)
				var readers probes
				if kind == errfs.OpRead {
					readers.reread(s.d, s.routes[1], int32(slices.Index(nodes, s.victim)))
				}
				s.run(e, func() { s.setDiskFaults(s.victim, fault) })
				readers.stop()
				if fault.Errno != 0 { // a replica that got an I/O error is offline until the operator restarts its node
					s.restartExited(s.victim, keepAll)
					s.stop(s.victim)
					s.start(s.victim, keepAll)
				}
			}})
		}
	}
	for _, kind := range []errfs.Kind{
		errfs.OpWrite, errfs.OpSyncData, errfs.OpRead, errfs.OpCreate, errfs.OpRename, errfs.OpRemove, errfs.OpSyncDir, errfs.OpSpace,
		errfs.OpOpen, errfs.OpClose, errfs.OpMkdirAll, errfs.OpList,
	} {
		add(kind, "", func(*trial) string { return "" })
	}
	for _, kind := range []errfs.Kind{errfs.OpWrite, errfs.OpSyncData} {
		add(kind, " of the state file", func(*trial) string { return "/state-" })
		add(kind, " of the metadata log", func(*trial) string { return groupDir(0) })
	}
	for _, kind := range []errfs.Kind{errfs.OpWrite, errfs.OpSyncData} {
		add(kind, " of one partition", func(s *trial) string { return s.victimDir(stableTopic) })
	}
	// The records of a partition that does not roll may all be read from its write buffer.
	add(errfs.OpRead, " of one partition", func(s *trial) string { return s.victimDir(rollingTopic) })
	return family
}

func groupDir(group uint64) string { return fmt.Sprintf("/groups/%016x/", group) }

// victimDir returns the directory of the partition of a topic whose preferred leader is the victim.
func (s *trial) victimDir(name string) string {
	topic, _ := s.machines[s.victim].process.Load().broker.Load().Node.Topics().ByName(name)
	return groupDir(topic.Partitions[slices.Index(nodes, s.victim)].Group)
}

// slowStart restarts the victim, which then needs the whole episode to read one partition's log.
func slowStart(powerLoss bool) func(*trial, episode) {
	return func(s *trial, e episode) {
		slow := errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: s.victimDir(rollingTopic), Delay: episodeLength / 2}
		s.run(e, func() {
			if powerLoss {
				s.powerOff(s.victim, s.d.fork().Rand)
			} else {
				s.stop(s.victim)
			}
			s.setDiskFaults(s.victim, slow)
			s.start(s.victim, keepAll)
		})
	}
}

const (
	lowWaterBytes = 512 << 10
	// roomBytes is the free space of the victim's disk before it fills up.
	roomBytes = 4 << 20
)

// fullFollower writes more to a partition than the victim, its follower, has room for. Then free
// deletes those records, and the victim must get the space back without a larger disk.
func fullFollower(free func(s *trial, r *route, end int64)) func(*trial, episode) {
	const recordBytes = 64 << 10
	return func(s *trial, e episode) {
		r := s.create("bulk", topicSpec{retention: forever, extraAge: rarely, replicas: [][]nodeID{ledBy(s.victim.next())}})
		s.awaitReplicas()
		disk := s.machines[s.victim].disk
		space := func() (free, total int64) {
			free, total, err := disk.Space("/data")
			if err != nil {
				s.fail("read the free space of %v: %v", s.victim, err)
			}
			return free, total
		}
		unused, total := space()
		disk.SetCapacity(total - unused + roomBytes)
		defer disk.SetCapacity(0)
		const records = roomBytes / recordBytes * 3 / 2
		s.run(e, func() {
			for sequence := range batch.Sequence(records) {
				pause(50 * time.Millisecond)
				rec := s.newRecord(s.producer, sequence, 0)
				rec.padding = recordBytes
				r.commit(0, rec)
			}
		})
		if left, _ := space(); left > 2*lowWaterBytes {
			s.fail("the disk of %v did not fill up: %d bytes are free", s.victim, left)
		}
		s.note("the records of %s are deleted", r.topic.name)
		free(s, r, records)
		s.await(spaceNotFreed, s.victim.String(), func() (*op, bool) {
			left, _ := space()
			return nil, left >= roomBytes/2
		})
		s.awaitReplicas()
	}
}

func deleteAllRecords(s *trial, r *route, end int64) {
	s.admin("delete records", nil, func(nodeID) *op {
		return r.toLeader(0, func(to nodeID) *op { return s.deleteRecords(to, r.topic.name, 0, end) })
	})
}

func shortenRetention(s *trial, r *route, _ int64) {
	s.admin("shorten retention", nil, func(to nodeID) *op { return s.alterConfig(to, r.topic.name, time.Second) })
}

func deleteWholeTopic(s *trial, r *route, _ int64) {
	s.admin("delete topic", kerr.UnknownTopicID, func(to nodeID) *op { return s.deleteTopic(to, r.topic) })
	s.routes = slices.DeleteFunc(s.routes, func(other *route) bool { return other == r })
}

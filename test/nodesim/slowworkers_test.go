//go:build integration

package nodesim

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/quota"
)

const (
	// finishMax is how long slow workers may take for a few minutes of work.
	finishMax = 30 * time.Minute
	// shortJob and longJob are times that a payment provider takes for a charge.
	shortJob = 200 * time.Millisecond
	longJob  = 10 * time.Second
)

// slowEpisodes have workers that fail only the records that are meant to fail.
var slowEpisodes = []struct {
	name string
	play func(*crew)
}{
	{"a backlog of short jobs", func(c *crew) { c.workOff(1, 600, shortJob) }},
	{"a backlog of long jobs", func(c *crew) { c.workOff(2, 24, longJob) }},
	{"bursts of long jobs", (*crew).sendBursts},
	{"records crash their workers", (*crew).crashOften},
	{"a consumer quota", (*crew).exceedQuota},
	{"a last attempt waits for long jobs", (*crew).holdBackLastAttempt},
	{"workers are never idle", (*crew).overlapLongJobs},
	{"nodes and connections fail", (*crew).sufferFaults},
}

// A record is given up if and only if it fails, after exactly its attempts. All others are accepted.
// Without -all-features an episode runs with one library, which changes with the seed.
func TestShareSlowWorkers(t *testing.T) {
	t.Parallel()
	for i, e := range slowEpisodes {
		t.Run(e.name, func(t *testing.T) {
			for j, l := range libraries {
				if !*allFeatures && j != (i+int(*firstSeed))%len(libraries) {
					continue
				}
				t.Run(l.name, func(t *testing.T) {
					runDrills(t, func(seed uint64) script {
						// Each run of a seed makes choices of its own.
						d := newRNG(seed<<8 + uint64(i*len(libraries)+j))
						play := func(s *drill) {
							c := s.newCrew(d, l)
							e.play(c)
							c.finish()
						}
						return slowScript(drillEpisode{e.name, threeNodes, play})
					})
				})
			}
		})
	}
}

// slowScript leaves out the frequent background work of other drills, because these last for minutes.
func slowScript(e drillEpisode) script {
	settings := withShareSettings(map[string]string{
		"log.cleaner.backoff.ms": "60000", "log.retention.check.interval.ms": "60000", "offsets.retention.check.interval.ms": "60000",
	})
	return script{settings: settings, feature: plain, scenes: []scene{e.inTurn(0)}, shareGroups: true}
}

// newCrew replaces the drill's clients by a queue with two partitions on each node.
func (s *drill) newCrew(d rng, l library) *crew {
	s.stopClients()
	var replicas [][]nodeID
	for _, leader := range slices.Repeat(nodes, 2) {
		replicas = append(replicas, append([]nodeID{leader}, leader.others()...))
	}
	t := s.createWith(plain, "jobs", topicSpec{extraAge: rarely, replicas: replicas})

	policy := queuePolicy{attempts: pick(d, 2, 3, 3, 5), lockDuration: 30 * time.Second, slowWorkers: true}
	if d.chance(50) {
		policy.backoff, policy.backoffMax = time.Second, pick(d, 3*time.Second, time.Minute)
	}
	s.setPolicy(t, policy)
	if d.chance(20) {
		s.alterResource(kmsg.ConfigResourceTypeGroupConfig, t.queue.group, map[string]string{"share.fetch.max.records": pick(d, "1", "50")})
	}

	c := &crew{drill: s, d: d, jobs: t, library: l}
	for partition := range t.partitions() {
		c.writers = append(c.writers, &writer{drillTopic: t, partition: partition})
	}
	return c
}

// finish requires that the workers finish all records, and reads those for the checker.
func (c *crew) finish() {
	snapshot := c.jobs.takeSnapshot(c.jobs.partitions())
	finished := c.within(finishMax, "all records are finished", func() error {
		_, err := c.jobs.checkDrained(snapshot)
		return err
	})
	if c.stop(); finished {
		c.readDrained(c.jobs, snapshot)
	}
}

// within requires that a condition comes true in time.
func (c *crew) within(limit time.Duration, what string, check func() error) bool {
	for deadline := c.now() + limit; ; pause(time.Second) {
		err := check()
		if err == nil {
			return true
		}
		if c.now() > deadline {
			c.violate(queueStalled, "%s: not within %v: %v", what, limit, err)
			return false
		}
	}
}

// fill writes a backlog of equal jobs to all partitions, and a few that always fail.
func (c *crew) fill(records int, takes time.Duration) {
	for i := range records {
		c.submit(int32(i)%c.jobs.partitions(), &job{takes: takes, fails: c.d.IntN(records) < 3})
	}
	c.submit(c.anyPartition(), &job{takes: takes, fails: true})
}

func (c *crew) anyPartition() int32 { return c.d.Int32N(c.jobs.partitions()) }

// workOff starts workers that get many more records than they can finish before the locks end.
func (c *crew) workOff(workers, records int, takes time.Duration) {
	c.fill(records, takes)
	c.hire(workers)
}

// sendBursts sends a few jobs at a time while a worker is busy. They spend most of their locks in the
// client's buffer, and may return to it while the worker still has their earlier deliveries.
func (c *crew) sendBursts() {
	c.hire(1)
	for range 6 {
		for _, jobs := range []int{2, 3 + c.d.IntN(3)} {
			for range jobs {
				c.submit(c.anyPartition(), &job{takes: longJob})
			}
			pause(c.d.between(0, longJob/2))
		}
		pause(c.d.between(3*longJob, 8*longJob))
	}
}

// crashOften has records that end the process of each worker that tries them. Each crash also fails
// an attempt of the other records that the worker holds.
func (c *crew) crashOften() {
	for range 3 {
		c.fill(20, shortJob)
		c.submit(c.anyPartition(), &job{takes: shortJob, crashes: true})
	}
	c.hire(1 + c.d.IntN(3))
}

// exceedQuota has records whose bytes exceed a quota for longer than a lock lasts.
func (c *crew) exceedQuota() {
	const bytesPerSecond = 1000
	rates := map[string]float64{"consumer_byte_rate": bytesPerSecond}
	c.change(&metadata.AlterQuotas{Changes: []quota.Change{{Entity: quota.Entity{ClientID: quota.Part{Name: consumerID}}, Rates: rates}}})

	for range 2 {
		c.fill(12, shortJob)
		for partition := range int32(len(nodes)) {
			c.submit(partition, &job{takes: shortJob, bytes: (35 + c.d.IntN(30)) * bytesPerSecond})
		}
	}
	c.hire(1 + c.d.IntN(2))
}

// holdBackLastAttempt gives each worker a renewed job, during which no worker may get a last attempt.
// The other records of its partition must go on.
func (c *crew) holdBackLastAttempt() {
	const jobTime = 150 * time.Second
	partition, workers := c.anyPartition(), 1+c.d.IntN(2)

	c.hire(workers)
	for c.renewing() < workers && !c.hasFailed() {
		c.submit(partition, &job{takes: jobTime, renewed: true})
		pause(time.Second)
	}
	c.submit(partition, &job{takes: shortJob, fails: true})

	for end := c.now() + jobTime/2; c.now() < end; pause(2 * time.Second) {
		j := c.submit(partition, &job{takes: shortJob})
		if !c.within(jobTime/4, "a record passes a waiting last attempt", func() error { return j.checkTries(1) }) {
			return
		}
	}
}

// overlapLongJobs sends renewed jobs so often that a worker always has some. A last attempt must get
// its turn all the same.
func (c *crew) overlapLongJobs() {
	stream := &probes{}
	defer stream.stop()
	c.hire(1 + c.d.IntN(2))

	// All are written to one partition, so that the last attempt may be on another node.
	busy := c.anyPartition()
	stream.repeat(c.d, 2*time.Second, func(rng) bool {
		c.submit(busy, &job{takes: 2 * longJob, renewed: true})
		return true
	})

	pause(longJob)
	failing := c.submit((busy+1+c.d.Int32N(c.jobs.partitions()-1))%c.jobs.partitions(), &job{takes: shortJob, fails: true})
	c.within(finishMax/2, "a last attempt is made", func() error { return failing.checkTries(c.jobs.queue.attempts) })
}

// sufferFaults restarts and isolates nodes, and breaks connections, while workers have a backlog.
// Most faults hit a last attempt that a worker is busy with.
func (c *crew) sufferFaults() {
	takes := pick(c.d, 2*time.Second, longJob)
	c.workOff(2, int(5*time.Minute/takes), takes)

	for range 4 {
		pause(c.d.between(5*time.Second, 20*time.Second))
		consumer, victim := c.awaitLastAttempt(c.d.between(0, time.Minute))
		pause(c.d.between(0, takes))

		switch c.d.IntN(4) {
		case 0:
			c.note("the connections of %s break", consumer.id)
			c.disturb(consumer.id, consumer.breakConnections)
		case 1:
			c.note("%v is cut off", victim)
			c.disturb("", func() {
				c.net.set(linkFault{cut: true}, linksOf(victim)...)
				pause(c.d.between(time.Second, 15*time.Second))
				c.net.set(linkFault{}, linksOf(victim)...)
				c.awaitPreferredLeaders()
			})
		default:
			c.disturb("", func() {
				c.end(pick(c.d, bySignal, bySignal, byKill, byPowerCut), victim)
				pause(c.d.between(0, 10*time.Second))
				c.startAll(victim)
				c.awaitPreferredLeaders()
			})
		}
	}
}

// awaitLastAttempt returns a consumer that has a last attempt, and the node of that. After a time it
// returns any.
func (c *crew) awaitLastAttempt(limit time.Duration) (*shareConsumer, nodeID) {
	for deadline := c.now() + limit; c.now() < deadline; pause(shortJob) {
		consumer := c.anyConsumer()
		if from := consumer.lastAttemptFrom(); from != 0 {
			return consumer, from
		}
	}
	return c.anyConsumer(), c.d.node()
}

// disturb records a disturbance that lasts while a fault runs.
func (c *crew) disturb(member string, fault func()) {
	c.record(func(h *history) { h.disturbances = append(h.disturbances, disturbance{c.now(), never, member}) })
	fault()
	c.record(func(h *history) { h.disturbances[len(h.disturbances)-1].until = c.now() })
}

// awaitPreferredLeaders returns once no further leader changes because of a fault.
func (c *crew) awaitPreferredLeaders() {
	c.insist("wait for the preferred leaders", func() error {
		described := c.describeTopic(c.d.node(), c.jobs.topic.name)
		if !described.ok() {
			return fmt.Errorf("describe the topic: %v", described)
		}

		var moved error
		for partition, l := range described.leaders {
			if l.leader != c.jobs.spec.replicas[partition][0] {
				moved = fmt.Errorf("%v leads partition %d", l.leader, partition)
			}
		}
		return cmp.Or(moved, c.checkStatus())
	})
}

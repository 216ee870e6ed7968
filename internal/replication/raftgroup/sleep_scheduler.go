package raftgroup

import (
	"cmp"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

const (
	// heartbeatPeriod is the ticks between two heartbeats of a sleeping leader: one minute. A
	// follower that has slept for abandonedTicks without one wakes. Followers are checked every
	// checkPeriod ticks.
	heartbeatPeriod = 600
	abandonedTicks  = 900
	checkPeriod     = 100
	// checkBatch is the number of ticks whose heartbeats and checks are done together. Waking the
	// process and its peers costs as much as the heartbeats themselves.
	checkBatch = 10
	// lostTicks is how long a node may be silent before the sleeping leaders stop counting its
	// replicas as in sync. The transport usually reports it as down earlier.
	lostTicks = 40
	// maxFailovers limits the elections that a node starts at a time for sleeping Raft groups. An
	// election counts until it has a result, or for failoverTicks.
	maxFailovers  = 256
	failoverTicks = electionTicks
	// maxStarts is the corresponding limit for replicas that were just opened and know no leader.
	// The others sleep until it is their turn, or a message arrives.
	maxStarts = 256
	// maxWakes limits the replicas that are woken in one tick for any other reason.
	maxWakes = 128
)

// LivePeer is another node that has responded to a ping within the last second.
type LivePeer struct {
	Node uint32
	// Process changes when the node restarts.
	Process uint64
}

// Scheduler ticks a node's replicas that are awake, and watches the other nodes on behalf of those
// that sleep (sleep.go). A tick costs next to nothing for a sleeping replica. The zero value is
// ready for concurrent use, and no method blocks.
type Scheduler struct {
	mu    sync.Mutex
	ticks int64
	peers []peerWatch
	// conditions hold for the whole node.
	conditions Conditions
	// epoch changes with peers and conditions, so that no replica sleeps on outdated knowledge.
	epoch uint64

	all, awake []*scheduled
	// orphans are the sleeping followers whose leader is gone, in the order of their elections.
	// unstarted are the new replicas that wait for their first. electing are those of both kinds
	// that look for a leader now. due are the other sleepers that must wake.
	orphans, unstarted, electing, due []*scheduled
}

// peerWatch is what is known about another node.
type peerWatch struct {
	LivePeer  // when it was last live
	live      bool
	silentFor int64 // ticks
	// returnedIn is the epoch that began when the node last came back without a restart.
	returnedIn uint64
}

// scheduled is a replica in a Scheduler, whose mutex guards the fields after wake.
type scheduled struct {
	group  raftid.Group
	member Member
	wake   func() // posts a wake-up to the loop

	index, awakeIndex int // in Scheduler.all and Scheduler.awake, or -1
	basis             sleepBasis
	since             int64 // the tick at which it last confirmed its sleep, or started an election
	queued            bool  // in Scheduler.due
}

// basis is what the sleep of a replica depends on. It is zero for an unreplicated group.
type sleepBasis struct {
	// voters is set on a leader, which needs a majority of them. missing means that it sleeps
	// without one of its followers.
	voters  []uint64
	self    uint64
	missing bool
	// leader is set on a follower: the leader's node and process.
	leader  uint32
	process uint64
	clients bool // the leader has reported clients
	// unstarted is set on a replica that has not been awake yet.
	unstarted bool
}

// Tick ticks the replicas that are awake, and wakes the sleepers that a change of peers or of the
// node's conditions concerns. The node calls it every 100 ms.
func (s *Scheduler) Tick(peers []LivePeer, conditions Conditions) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ticks++
	s.observeConditions(conditions)
	s.observePeers(peers)
	if s.ticks%checkBatch == 0 {
		for tick := s.ticks - checkBatch + 1; tick <= s.ticks; tick++ {
			s.checkSleepers(tick)
		}
	}
	n := min(len(s.due), maxWakes)
	for _, r := range s.due[:n] {
		r.queued = false
		if r.asleep() {
			r.wake()
		}
	}
	s.due = slices.Delete(s.due, 0, n)
	s.electing = slices.DeleteFunc(s.electing, func(r *scheduled) bool { return s.ticks-r.since >= failoverTicks })
	s.startFailovers()
	for _, r := range s.awake {
		r.member.Tick()
	}
}

// checkSleepers queues the leaders whose heartbeat is due at a tick, and the followers among that
// tick's share that have missed theirs.
func (s *Scheduler) checkSleepers(tick int64) {
	for i := int(tick % checkPeriod); i < len(s.all); i += checkPeriod {
		r := s.all[i]
		beats := r.basis.voters != nil && int64(i)%heartbeatPeriod == tick%heartbeatPeriod
		if beats || r.basis.leader != 0 && s.ticks-r.since >= abandonedTicks {
			s.queue(r)
		}
	}
}

// NodeDown calls Member.ReportNodeDown on all replicas but the sleeping followers. Those that have
// lost their leader campaign in turn.
func (s *Scheduler) NodeDown(node uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peer(node); p != nil {
		p.live = false
	}
	s.peersChanged(false)
	s.startFailovers()
	for _, r := range s.all {
		if !r.asleep() || r.basis.voters != nil {
			r.member.ReportNodeDown(node)
		}
	}
}

// Unreachable calls Member.ReportUnreachable on the leaders that are awake. No other replica tracks
// messages in flight.
func (s *Scheduler) Unreachable(node uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.awake {
		if r.member.Leadership().InSync != nil {
			r.member.ReportUnreachable(node)
		}
	}
}

// Wake wakes a Raft group's replica, if it sleeps, to look at its own conditions. It takes time
// in proportion to the number of replicas.
func (s *Scheduler) Wake(group raftid.Group) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.all {
		if r.group == group {
			r.wake()
		}
	}
}

// Counts returns how many replicas are ticked, and how many are not.
func (s *Scheduler) Counts() (awake, asleep int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.awake), len(s.all) - len(s.awake)
}

// Starting reports whether replicas still wait for their turn to look for a leader.
func (s *Scheduler) Starting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.unstarted) > 0
}

func (r *scheduled) asleep() bool { return r.index >= 0 && r.awakeIndex < 0 }

// observeConditions wakes the leaders when a condition begins, so that they transfer leadership.
// A full disk concerns the followers too, which must tell their leaders.
func (s *Scheduler) observeConditions(conditions Conditions) {
	begun := conditions &^ s.conditions &^ Probation
	s.conditions = conditions
	if begun == 0 {
		return
	}
	s.epoch++
	for _, r := range s.all {
		if r.basis.voters != nil || r.basis.leader != 0 && begun&(DiskLow|DiskFull) != 0 {
			s.queue(r)
		}
	}
}

// observePeers records the state of the other nodes.
//
// A restarted node causes no wake-up, because its replicas are not open yet. Each asks for a
// pre-vote when it is, and gets a heartbeat. A node that was only out of reach does not ask.
func (s *Scheduler) observePeers(live []LivePeer) {
	changed, returned := false, false
	for _, p := range live {
		if s.peer(p.Node) == nil {
			s.peers = append(s.peers, peerWatch{LivePeer: LivePeer{Node: p.Node}})
		}
	}
	for i := range s.peers {
		w := &s.peers[i]
		at := slices.IndexFunc(live, func(p LivePeer) bool { return p.Node == w.Node })
		if at < 0 {
			changed, w.live = changed || w.live, false
			w.silentFor++
			if w.silentFor == lostTicks {
				s.wakeLeadersCountingOn(w.Node)
			}
		} else if p := live[at]; !w.live || p != w.LivePeer {
			changed = true
			if p.Process == w.Process {
				returned, w.returnedIn = true, s.epoch+1
			}
			w.LivePeer, w.live, w.silentFor = p, true, 0
		}
	}
	if changed {
		s.peersChanged(returned)
	}
}

// wakeLeadersCountingOn wakes the sleeping leaders that have a replica on node in their ISR.
func (s *Scheduler) wakeLeadersCountingOn(node uint32) {
	onNode := func(id raftid.Replica) bool { return nodeOf(uint64(id)) == node }
	for _, r := range s.all {
		if r.basis.voters != nil && slices.ContainsFunc(r.member.Leadership().InSync, onNode) {
			s.queue(r)
		}
	}
}

// peersChanged finds the followers whose leader is gone and the leaders without a majority. After
// a node has returned, it also wakes the leaders that sleep without a follower.
func (s *Scheduler) peersChanged(returned bool) {
	s.epoch++
	s.orphans = nil
	for _, r := range s.all {
		switch {
		case s.leaderGone(r):
			s.orphans = append(s.orphans, r)
		case r.basis.voters != nil && (returned && r.basis.missing || !s.majorityLive(r.basis)):
			s.queue(r)
		}
	}
	// All nodes use the same order, so a voter meets the candidates in its own elections.
	rank := map[bool]int{true: 0, false: 1}
	slices.SortFunc(s.orphans, func(a, b *scheduled) int {
		return cmp.Or(rank[a.basis.clients]-rank[b.basis.clients], cmp.Compare(a.group, b.group))
	})
}

func (s *Scheduler) leaderGone(r *scheduled) bool {
	if r.basis.leader == 0 {
		return false
	}
	p := s.peer(r.basis.leader)
	return p == nil || !p.live || p.Process != r.basis.process
}

func (s *Scheduler) majorityLive(r sleepBasis) bool {
	live := 0
	for _, id := range r.voters {
		if p := s.peer(nodeOf(id)); id == r.self || p != nil && p.live {
			live++
		}
	}
	return live > len(r.voters)/2
}

// startFailovers wakes as many orphans as maxFailovers allows, and then unstarted replicas.
func (s *Scheduler) startFailovers() {
	for len(s.orphans) > 0 && len(s.electing) < maxFailovers {
		r := s.orphans[0]
		s.orphans = s.orphans[1:]
		if s.leaderGone(r) {
			if !slices.Contains(s.electing, r) { // it may have slept again since its last turn
				s.electing = append(s.electing, r)
			}
			r.since = s.ticks
			r.wake()
		}
	}
	for len(s.orphans) == 0 && len(s.unstarted) > 0 && len(s.electing) < maxStarts {
		r := s.unstarted[0]
		s.unstarted[0], s.unstarted = nil, s.unstarted[1:]
		if r.basis.unstarted {
			r.since, s.electing = s.ticks, append(s.electing, r)
			r.wake()
		}
	}
}

// queue has a sleeping replica woken in one of the next ticks.
func (s *Scheduler) queue(r *scheduled) {
	if !r.queued && r.asleep() && !s.leaderGone(r) {
		r.queued, s.due = true, append(s.due, r)
	}
}

func (s *Scheduler) peer(node uint32) *peerWatch {
	for i := range s.peers {
		if s.peers[i].Node == node {
			return &s.peers[i]
		}
	}
	return nil
}

// The remaining methods are called by the replicas' loops.

// add registers a replica and reports whether it is awake. One that has yet to find a leader may
// have to wait for its turn.
func (s *Scheduler) add(r *scheduled, leaderless bool) (awake bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.index, s.all = len(s.all), append(s.all, r)
	if leaderless {
		if len(s.unstarted) > 0 || len(s.electing) >= maxStarts {
			r.awakeIndex, r.basis.unstarted, s.unstarted = -1, true, append(s.unstarted, r)
			return false
		}
		r.since, s.electing = s.ticks, append(s.electing, r)
	}
	r.awakeIndex, s.awake = len(s.awake), append(s.awake, r)
	return true
}

// remove unregisters a replica that has gone offline.
func (s *Scheduler) remove(r *scheduled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopTicking(r)
	last := len(s.all) - 1
	s.all[r.index], s.all[last].index = s.all[last], r.index
	s.all[last], s.all = nil, s.all[:last]
	r.index, r.basis = -1, sleepBasis{}
}

func (s *Scheduler) stopTicking(r *scheduled) {
	if r.awakeIndex < 0 {
		return
	}
	last := len(s.awake) - 1
	s.awake[r.awakeIndex], s.awake[last].awakeIndex = s.awake[last], r.awakeIndex
	s.awake[last], s.awake = nil, s.awake[:last]
	r.awakeIndex = -1
}

// currentEpoch returns the value to pass to sleep. It must be read before the reasons to sleep.
func (s *Scheduler) currentEpoch() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch
}

func (s *Scheduler) peerState(node uint32) peerWatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peer(node); p != nil {
		return *p
	}
	return peerWatch{}
}

// sleep stops ticking a replica, unless the epoch has changed or the nodes that it depends on are
// not live.
func (s *Scheduler) sleep(r *scheduled, on sleepBasis, epoch uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	leader := s.peer(on.leader)
	if epoch != s.epoch || on.leader != 0 && (leader == nil || !leader.live) || on.voters != nil && !s.majorityLive(on) {
		return false
	}
	if on.leader != 0 {
		on.process = leader.Process
	}
	s.stopTicking(r)
	r.basis, r.since = on, s.ticks
	return true
}

// resume ticks a replica again. It returns the node of the replica's leader if that is gone.
func (s *Scheduler) resume(r *scheduled) (gone uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaderGone(r) {
		gone = r.basis.leader
	}
	r.basis = sleepBasis{}
	r.awakeIndex, s.awake = len(s.awake), append(s.awake, r)
	return gone
}

// orphaned reports whether the leader of a sleeping follower is gone.
func (s *Scheduler) orphaned(r *scheduled) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leaderGone(r)
}

// elected ends a replica's failover and starts the next.
func (s *Scheduler) elected(r *scheduled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := slices.Index(s.electing, r); at >= 0 {
		s.electing = slices.Delete(s.electing, at, at+1)
		s.startFailovers()
	}
}

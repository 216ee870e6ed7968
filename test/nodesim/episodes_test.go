package nodesim

import (
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
)

// drillEpisode is a storage fault or an operator's action. It begins on a healthy cluster with
// running clients, and may leave nodes down: drill.repair follows.
type drillEpisode struct {
	name  string
	nodes int // size of the cluster: 1 or 3
	play  func(*drill)
}

var drillEpisodes = []drillEpisode{
	{"bit flips on a running node", 3, (*drill).flipWhileRunning},
	{"damage to a stopped node", 3, (*drill).damageStoppedNode},
	{"power loss with one node gone for good", 3, (*drill).loseNodeInPowerCut},
	{"damage to a single node", 1, (*drill).damageSingleNode},

	{"copy of one node", 3, (*drill).startCopyOfNode},

	{"new disk dies", 3, (*drill).loseNewDisk},
}

func (s *drill) anyEnding() ending { return pick(s.d, bySignal, byKill, byPowerCut) }

// flipWhileRunning flips bits in the logs of a node, which reads or the scrubber must find.
func (s *drill) flipWhileRunning() {
	victim := s.d.node()
	for range 1 + s.d.IntN(3) {
		s.damage(victim, flippedBit, nil, "/groups/")
		pause(s.d.between(0, 2*time.Second))
	}
	if s.d.chance(50) {
		s.end(s.anyEnding(), victim)
	}
}

// damageStoppedNode harms any files of a node after it, or the whole cluster, has gone down.
func (s *drill) damageStoppedNode() {
	victim := s.d.node()
	earlier := pick(s.d, nil, imageOf(s.machines[victim].disk))
	pause(s.d.between(0, 3*time.Second))
	s.end(s.anyEnding(), pick(s.d, []nodeID{victim}, nodes)...)
	for range 1 + s.d.IntN(2) {
		s.damage(victim, pick(s.d, allHarms...), earlier, "")
	}
	pause(s.d.between(0, 3*time.Second))
}

// loseNodeInPowerCut requires that two nodes with torn writes serve again without an operator.
func (s *drill) loseNodeInPowerCut() {
	gone := s.d.node()
	s.end(byPowerCut, nodes...)
	s.startAll(gone.others()...)
	s.stopClients()
	s.verify(s.topics...)
	s.replaceDisk(gone)
}

// damageSingleNode harms any file of a single node.
func (s *drill) damageSingleNode() { s.damageAfterIdling(pick(s.d, allHarms...), nil, "") }

// damageAfterIdling lets a single node idle before it goes down. Without other nodes, nothing can
// tell damage to a write that was in flight from a torn write.
func (s *drill) damageAfterIdling(what harm, earlier image, within string) {
	s.stopClients()
	pause(3 * time.Second)
	s.end(s.anyEnding(), 1)
	s.undamaged = s.machines[1].disk.KillClone()
	s.damage(1, what, earlier, within)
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

func copyOf(id nodeID) nodeID { return id + 10 }

// startCopyOfNode runs a copy of a node beside the original. Either may be told to exit.
func (s *drill) startCopyOfNode() {
	original := s.d.node()
	copied := s.addCopy(original, original.others()...)
	s.suspects[original] = true
	pause(pick(s.d, 0, 3*time.Second))
	s.startAll(copied)
	pause(s.d.between(time.Second, 10*time.Second))
	s.end(s.anyEnding(), copied)
	if s.machines[original].process.Load().exited.Load() {
		s.end(byKill, original)
	}
}

// loseNewDisk replaces a disk, and loses the new one too while it is being filled.
func (s *drill) loseNewDisk() {
	victim := s.d.node()
	for range 2 + s.d.IntN(2) {
		s.end(byPowerCut, victim)
		s.replaceDisk(victim)
		s.startAll(victim)
		pause(s.d.between(0, 6*time.Second))
	}
}

package demo

import "slices"

// nodeIn returns the ID of a node in the given state, or 0.
func (s *scene) nodeIn(state State) int { return slices.Index(s.states[:], state) + 1 }

// slowFollower holds a follower's fsyncs until releaseFollower, unless one is held already. The
// other two nodes still commit batches, but min.insync.replicas keeps the leader from responding.
func (s *scene) slowFollower() error {
	if s.nodeIn(StateSlow) != 0 {
		return nil
	}
	if err := s.observe(); err != nil {
		return err
	}
	follower := nodeCount
	if follower == s.seen.leader {
		follower--
	}
	if err := s.brokers.Slow(follower, sceneTimeout); err != nil {
		return err
	}
	s.states[follower-1] = StateSlow
	s.note("Node %d is the leader. The disk of node %d, a follower, becomes slow.", s.seen.leader, follower)
	return s.observe()
}

// releaseFollower lets the slow follower, if there is one, catch up.
func (s *scene) releaseFollower() error {
	follower, err := s.endSlowness()
	if follower == 0 || err != nil {
		return err
	}
	if err := s.observe(); err != nil {
		return err
	}
	s.note("Node %d catches up.", follower)
	return nil
}

// endSlowness returns the ID of the node that was slow, or 0.
func (s *scene) endSlowness() (int, error) {
	follower := s.nodeIn(StateSlow)
	if follower == 0 {
		return 0, nil
	}
	s.states[follower-1] = StateUp
	return follower, s.brokers.Slow(follower, 0)
}

// killLeader kills the leader, waits for its successor and returns the ID of the killed node.
func (s *scene) killLeader() (int, error) {
	killed := s.seen.leader
	if err := s.brokers.Kill(killed); err != nil {
		return 0, err
	}
	s.states[killed-1] = StateDown
	if _, err := s.endSlowness(); err != nil { // an election needs both remaining disks
		return 0, err
	}
	if err := s.observe(); err != nil {
		return 0, err
	}
	s.note("Node %d is killed. The slow disk recovers, and node %d is elected.", killed, s.seen.leader)
	return killed, nil
}

// restart starts a killed node and waits until it has caught up.
func (s *scene) restart(node int) error {
	if err := s.brokers.Restart(s.ctx, node); err != nil {
		return err
	}
	s.states[node-1] = StateUp
	if err := s.observe(); err != nil {
		return err
	}
	s.note("Node %d restarts as a %s and catches up.", node, s.seen.Nodes[node-1].Role)
	return nil
}

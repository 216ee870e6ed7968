package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	topicName = "payments"
	nodeCount = 3
	// sceneTimeout only ends a hang: a scene takes about a second.
	sceneTimeout = time.Minute
	pollInterval = 5 * time.Millisecond
)

// scene is a script being played. One goroutine uses it.
type scene struct {
	ctx     context.Context
	name    Scene
	publish func(Event)

	brokers   *localcluster.Cluster
	topic     rawclient.Topic
	states    [nodeCount]State // by node ID - 1
	producers map[string]*producer

	seen     observation  // the latest of partition 0
	added    *observation // the latest of partition 1, if the scene has added it
	requests []*Request
	// violations describes the responses that contradict the log.
	violations []string
}

// play runs one script on new brokers.
func play(ctx context.Context, sc script, emit func(Event)) (_ Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, sceneTimeout)
	defer cancel()
	defer func() {
		// The time limit closes the connections, so err alone would blame the network.
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("not finished within %v: %w", sceneTimeout, err)
		}
	}()
	// Only a script may change the leader or the ISR: not the balancer, and not a busy disk.
	brokers, err := localcluster.Start(ctx, localcluster.Config{
		Nodes: nodeCount, NoSync: true,
		Settings: map[string]string{
			"auto.leader.rebalance.enable": "false",
			"replica.lag.time.max.ms":      fmt.Sprint(sceneTimeout.Milliseconds()),
		},
	})
	if err != nil {
		return Result{}, fmt.Errorf("start the brokers: %w", err)
	}
	s := &scene{
		ctx: ctx, name: sc.name, publish: emit, brokers: brokers,
		states: [nodeCount]State{StateUp, StateUp, StateUp}, producers: make(map[string]*producer),
	}
	defer func() { err = errors.Join(err, s.close()) }()

	s.emit(Event{Type: TypeScene, Title: sc.title, Text: sc.text})
	if err := s.createTopic(sc.configs); err != nil {
		return Result{}, err
	}
	if err := sc.steps(s); err != nil {
		return Result{}, err
	}
	return s.conclude(sc), nil
}

func (s *scene) close() error {
	for _, p := range s.producers {
		p.close()
	}
	return s.brokers.Close()
}

func (s *scene) emit(e Event) {
	e.Scene = s.name
	s.publish(e)
}

func (s *scene) note(format string, args ...any) {
	s.emit(Event{Type: TypeNote, Text: fmt.Sprintf(format, args...)})
}

func (s *scene) createTopic(configs map[string]string) error {
	settings := map[string]string{"min.insync.replicas": fmt.Sprint(nodeCount)}
	maps.Copy(settings, configs)
	err := s.connect(1, func(c *rawclient.Client) (err error) {
		s.topic, err = c.CreateReplicatedTopic(topicName, 1, nodeCount, settings)
		return err
	})
	if err != nil {
		return err
	}
	return s.observe()
}

// conclude counts the copies of the first payment in the log and emits the result.
func (s *scene) conclude(sc script) Result {
	r := Result{Payment: payments[0], Offsets: s.seen.offsetsOf(payments[0])}
	if s.added != nil {
		r.Offsets = append(r.Offsets, s.added.offsetsOf(payments[0])...)
	}
	r.Copies = len(r.Offsets)
	violations := s.violations
	if r.Copies < sc.copies || r.Copies > sc.copies && !sc.orMore {
		violations = append(violations, fmt.Sprintf("The log should hold %s.", humanize.Count(int64(sc.copies), "charge")))
	}
	r.GuaranteesHeld = len(violations) == 0
	s.emit(Event{Type: TypeResult, Text: describeResult(r, sc.lesson, violations), Result: &r})
	return r
}

// connect calls use with a new connection to a node, which is closed when use returns or the scene
// ends.
func (s *scene) connect(node int, use func(*rawclient.Client) error) error {
	c, err := rawclient.Dial(s.brokers.Addrs()[node-1], rawclient.Options{Timeout: sceneTimeout})
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(s.ctx, func() { _ = c.Close() })()
	return use(c)
}

// await calls try until it returns nil. If the scene ends first, it returns try's last error.
func (s *scene) await(try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if !delay.Sleep(s.ctx, pollInterval) {
			return fmt.Errorf("%w: %w", s.ctx.Err(), err)
		}
	}
}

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

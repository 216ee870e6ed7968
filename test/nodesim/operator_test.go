//go:build integration

package nodesim

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The operator of a drill follows docs/reference/recovery.md, and calls what the commands call.

const (
	// repairMax is how long the cluster and the operator may take to end all trouble.
	repairMax = 150 * time.Second
	// patchMax is how long the operator waits for a running node to find and patch corruption.
	patchMax = 20 * time.Second
)

// operate runs an operation of `oncemq cluster` on a node.
func operate[A, R any](s *drill, to nodeID, operation adminapi.Operation[A, R], arguments A) (result R, _ error) {
	req, err := operation.Request(arguments, adminTimeout)
	if err != nil {
		return result, err
	}
	resp, _ := s.roundtrip(to, req)
	switch r, ok := resp.(*wire.AdminResponse); {
	case !ok:
		return result, fmt.Errorf("%v does not respond", to)
	case r.ErrorCode != 0:
		return result, errors.New(r.ErrorMessage)
	default:
		return operation.DecodeResult(r.Result)
	}
}

// insist repeats a step until it succeeds, and reports a dead end after repairMax.
func (s *drill) insist(what string, step func() error) bool {
	for deadline := s.now() + repairMax; ; pause(time.Second) {
		switch err := step(); {
		case err == nil:
			return true
		case s.hasFailed():
			return false
		case s.now() > deadline:
			s.violate(deadEnd, "%s: %v", what, err)
			return false
		}
	}
}

// repair starts all members, and does what their exits and corruption call for until the cluster is
// healthy.
func (s *drill) repair() (healthy bool) {
	s.startAll(s.members...)
	patientUntil := s.now() + patchMax
	return s.insist("repair the cluster", func() error {
		for _, id := range s.members {
			if p := s.machines[id].process.Load(); p.exited.Load() {
				s.handleExit(id, p.exitReason)
			}
		}
		for _, id := range s.members {
			if b := s.machines[id].process.Load().broker.Load(); b == nil {
				return fmt.Errorf("%v has not started", id)
			}
		}
		overdue := s.now() > patientUntil
		if overdue && s.takeLastResort() {
			patientUntil = s.now() + patchMax
			return errors.New("the last resort has not helped")
		}
		for _, id := range s.members {
			if err := s.checkData(id, overdue); err != nil {
				return err
			}
		}
		return s.checkStatus()
	})
}

// handleExit replaces the disk of a node that has exited with code 5. The only node has no others
// to copy from.
func (s *drill) handleExit(id nodeID, reason error) {
	switch {
	case !s.suspects[id]:
		s.violate(intactNodeExited, "%v: %v", id, reason)
		return
	case !errors.Is(reason, datadir.ErrCorrupt) && !errors.Is(reason, node.ErrRejected) && !errors.Is(reason, bootstrap.ErrEmptied):
		s.violate(deadEnd, "%v exits with another code than 5: %v", id, reason)
		return
	}
	s.end(byKill, id)
	switch found, _ := offline.Inspect(s.offlineEnv(id), dataDir); {
	case len(s.members) > 1:
		s.replaceDisk(id)
	case found.WALAdvice != "":
		s.acceptWALLoss(id)
	default:
		s.note("the operator restores %v from a backup", id)
		s.counts["operator: restores a backup"]++
		s.machines[id].disk = s.intactDisk
	}
	s.startAll(id)
}

// replaceDisk gives a stopped node an empty directory.
func (s *drill) replaceDisk(id nodeID) {
	s.note("the operator empties the directory of %v", id)
	s.counts["operator: replaces a disk"]++
	s.machines[id].disk = s.newDisk()
	delete(s.suspects, id)
}

// takeLastResort runs a command that `oncemq cluster status` names, if there is one.
func (s *drill) takeLastResort() bool {
	via := s.anyMember()
	status, _ := operate(s, via, adminapi.DescribeStatus, adminapi.StatusArguments{Listed: adminapi.ListedMax})
	return len(s.suspects) > 0 && slices.ContainsFunc(status.Partitions, func(p adminapi.Partition) bool {
		return s.follow(via, p.Topic, p.Partition, p.WaitsFor)
	})
}

// checkStatus returns why `oncemq cluster status --wait` or a node's /readyz would wait.
func (s *drill) checkStatus() error {
	for _, id := range s.members {
		b := s.machines[id].process.Load().broker.Load()
		if b == nil {
			return fmt.Errorf("%v has not started", id)
		}

		status, err := operate(s, id, adminapi.DescribeStatus, adminapi.StatusArguments{Listed: 1})
		switch missing := b.Node.MissingRedundancy(); {
		case err != nil:
			return err
		case missing != "":
			return fmt.Errorf("%v: %s", id, missing)
		case len(status.Partitions) > 0:
			p := status.Partitions[0]
			return fmt.Errorf("%s/%d waits for: %s", p.Topic, p.Partition, p.WaitsFor)
		case !status.Current || status.Quorum.Moving:
			return fmt.Errorf("%v reports that the metadata group is not settled", id)
		}
		for _, n := range status.Nodes {
			if n.State != adminapi.NodeRemoved && (!n.Up || n.State != adminapi.NodeActive) {
				return fmt.Errorf("%v reports that node %d is down or leaving: %s", id, n.ID, n.WaitsFor)
			}
		}
	}
	return nil
}

// checkData runs check-data on a snapshot of a running node's disk. It accepts the loss in a corrupt
// partition that has no other replica, and waits for the cluster to repair any other. With restart,
// a node whose own files are corrupt is restarted, so that it repairs them or exits.
func (s *drill) checkData(id nodeID, restart bool) error {
	env := s.offlineEnv(id)
	env.FS = s.machines[id].withBadPage(s.machines[id].disk.KillClone())
	found, err := offline.Inspect(env, dataDir)
	if err != nil || len(found.Problems) > 0 {
		if restart && s.suspects[id] {
			s.end(bySignal, id)
			s.startAll(id)
		}
		return fmt.Errorf("check-data on %v: %w", id, errors.Join(err, fmt.Errorf("%q", found.Problems)))
	}
	for _, g := range found.Groups {
		if g.Deleted || g.Opens && len(g.Findings) == 0 {
			continue
		}
		if g.Salvageable && g.Topic != "" && s.suspects[id] {
			s.acceptLossIfStillCorrupt(id, g)
		}
		return fmt.Errorf("check-data on %v: %s/%d in %s is corrupt: %s %v", id, g.Topic, g.Partition, g.Dir, g.OpenError, g.Findings)
	}
	return nil
}

// acceptLossIfStillCorrupt repeats check-data on the stopped node first. Until it stops, the cleaner
// may replace a corrupt prefix file whose batches are intact.
func (s *drill) acceptLossIfStillCorrupt(id nodeID, was offline.GroupInspection) {
	s.stopClients()
	s.end(bySignal, id)
	found, _ := offline.Inspect(s.offlineEnv(id), dataDir)
	if slices.ContainsFunc(found.Groups, func(g offline.GroupInspection) bool { return g.Group == was.Group && g.Opens && len(g.Findings) == 0 }) {
		s.startAll(id)
		return
	}
	s.acceptLoss(id, was.Topic, was.Partition)
}

// offlineEnv is the environment of a command on a machine whose broker is stopped.
func (s *drill) offlineEnv(id nodeID) offline.Env {
	m := s.machines[id]
	return offline.Env{
		FS: m.withBadPage(m.disk), Boot: [16]byte{1, m.boots},
		Dial: (&host{net: s.net, id: id}).dial,
	}
}

// runOffline runs a command on a stopped node: once, twice, or again after a crash in the middle. A
// repetition may refuse, since there may be nothing left to do.
func (s *drill) runOffline(id nodeID, name string, command func(offline.Env) error) {
	d, env, disk := s.d.fork(), s.offlineEnv(id), s.machines[id].disk
	how := pick(d, byKill, byPowerCut)
	crash := &interrupter{d: d.fork(), crash: func() *memfs.FS { return remains(disk, how, d) }}
	interrupted, twice := d.chance(40), d.chance(50)
	if s.machines[id].badPage != nil { // it follows the renames of the whole command
		interrupted = false
	}
	env.FS = errfs.Wrap(env.FS, crash)
	s.note("the operator runs %s on %v", name, id)
	s.counts["operator: "+name]++
	if err := command(env); err != nil {
		s.violate(deadEnd, "%s on %v: %v", name, id, err)
		return
	}
	if interrupted && crash.left != nil {
		s.note("the command %s before it is done", how)
		s.counts["operator: repeats an interrupted command"]++
		s.boot(id, how, crash.left)
	} else if !twice {
		return
	}
	s.note("the operator has run it again, with error %v", command(s.offlineEnv(id)))
}

// acceptLoss stops a node, runs accept-loss on one partition, and starts the node. Of the group
// resets, the operator has only those that the last run printed.
func (s *drill) acceptLoss(id nodeID, topic string, partition int32) {
	s.stopClients()
	s.end(bySignal, id)
	var last *offline.DiscardPlan
	s.runOffline(id, "accept-loss", func(env offline.Env) error {
		_, err := offline.DiscardCorrupt(env, dataDir, topic, partition, func(plan offline.DiscardPlan) error {
			s.confirmDiscard(plan)
			last = &plan
			return nil
		}, func(offline.DiscardPlan) error { return nil })
		return err
	})
	s.startAll(id)
	if last != nil {
		s.resetReader(*last)
	}
	s.doubtOffsets()
}

// resetReader moves the offset of readerGroup as the plan of accept-loss advises.
func (s *drill) resetReader(plan offline.DiscardPlan) {
	if s.feature.mirrored {
		return // only the copier may
	}

	p := plan.Partition
	for _, g := range plan.Groups {
		if g.Name == readerGroup && !g.Clamped {
			s.commitPosition(p.Topic, p.Partition, int64(g.Resume))
		} else if !g.Clamped {
			s.adviseReset(g.Name, p.Partition, int64(g.Resume))
		}
	}

	// With up to three nodes, each has all offsets, and the plan must name the group. Otherwise it
	// tells the operator to look for groups outside the kept records.
	if plan.GroupsComplete || len(s.members) <= len(nodes) {
		return
	}
	position, kept := s.readerPosition(p.Topic, p.Partition), p.Loss.Kept()
	switch {
	case p.Loss.Head.Len() > 0 && position >= 0 && position < int64(kept.First):
		s.commitPosition(p.Topic, p.Partition, int64(kept.First))
	case p.Loss.Truncates && position > int64(kept.Next):
		s.commitPosition(p.Topic, p.Partition, int64(kept.Next))
	}
}

func (s *drill) acceptWALLoss(id nodeID) {
	s.stopClients()
	s.runOffline(id, "accept-loss --wal", func(env offline.Env) error {
		_, err := offline.DiscardWAL(env, dataDir, func(plan offline.WALDiscardPlan) error {
			for _, p := range plan.Partitions {
				s.confirmDiscard(p)
			}
			return nil
		})
		return err
	})
	s.doubtOffsets()
}

// recoverMetadata is step 1 of the recovery from a lost majority, on a stopped survivor.
func (s *drill) recoverMetadata(survivor nodeID, lost ...nodeID) {
	s.runOffline(survivor, "cluster recover --data", func(env offline.Env) error {
		_, err := offline.RecoverMetadata(context.Background(), env, dataDir, convert[int32](lost), func(offline.MetadataRecovery) error { return nil })
		return err
	})
}

// recoverPartitions is step 2, which the operator may run twice.
func (s *drill) recoverPartitions(survivor nodeID, lost ...nodeID) {
	for range 1 + s.d.IntN(2) {
		s.recoverWith(survivor, adminapi.RecoverArguments{Lost: convert[int32](lost)})
	}
}

// recoverWith runs `cluster recover` on a running node, and then the commands that it names. The
// operator confirms the plan, so the execution must not lose more than that showed.
func (s *drill) recoverWith(via nodeID, arguments adminapi.RecoverArguments) {
	s.stopClients()
	s.note("the operator runs cluster recover %+v on %v", arguments, via)
	s.counts["operator: cluster recover"]++
	s.doubtOffsets()
	var result adminapi.Recovery
	s.insist("cluster recover", func() error {
		plan, err := operate(s, via, adminapi.PlanRecovery, arguments)
		if err != nil {
			return err
		}
		s.confirmRecovery(plan)
		arguments.PlanID = plan.PlanID
		result, err = operate(s, via, adminapi.Recover, arguments)
		return err
	})
	for _, g := range result.Groups {
		s.adviseReset(g.Group, g.Partition, g.NextOffset)
		if g.Group == readerGroup && !s.feature.mirrored {
			s.commitPosition(g.Topic, g.Partition, g.NextOffset)
		}
	}
	for _, p := range result.Partitions {
		if p.Remedy != "" && !s.follow(via, p.Topic, p.Partition, p.Remedy) {
			s.violate(deadEnd, "%s/%d is %s, and the advice names no command: %s", p.Topic, p.Partition, p.Outcome, p.Remedy)
		}
	}
}

// The commands that a broker's advice may name, with their node.
var (
	keepAdvice       = regexp.MustCompile(`cluster recover --keep \S+=(\d+)`)
	acceptLossAdvice = regexp.MustCompile(`stop node (\d+) and run .oncemq accept-loss`)
)

// follow runs the command that a broker advises for a partition. It returns false if there is none.
func (s *drill) follow(via nodeID, topic string, partition int32, advice string) bool {
	if m := keepAdvice.FindStringSubmatch(advice); m != nil {
		s.counts["operator: chooses a survivor"]++
		s.recoverWith(via, adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: topic, Partition: partition, Node: int32(s.parse(m[1]))}}})
		return true
	}
	m := acceptLossAdvice.FindStringSubmatch(advice)
	if m != nil {
		s.acceptLoss(nodeID(s.parse(m[1])), topic, partition)
	}
	return m != nil
}

// fork moves the copy of a directory to a new cluster.
func (s *drill) fork(id nodeID) {
	s.runOffline(id, "cluster fork", func(env offline.Env) error {
		_, err := offline.Fork(env, dataDir, "drill", func(offline.ForkPlan) error { return nil })
		return err
	})
}

// setReplicationFactor starts the moves that give a topic a number of replicas.
func (s *drill) setReplicationFactor(topic string, factor int) {
	s.note("the operator gives %s %d replicas", topic, factor)
	s.insist("set the replication factor", func() error {
		_, err := operate(s, s.anyMember(), adminapi.SetReplicationFactor, adminapi.ReplicationFactorArguments{Topic: topic, Factor: int16(factor)})
		return err
	})
}

// joinSingleNode turns a single node into a cluster of three, whose new nodes start with these
// settings.
func (s *drill) joinSingleNode(settings staticSettings) {
	s.note("the operator adds two nodes")
	s.end(bySignal, 1)
	s.machines[1].configure = func(cfg *node.Config) { cfg.Founders = nil }
	s.startAll(1)
	s.machines[1].configure = joining(1)

	s.members = nodes
	for _, id := range nodes[1:] {
		s.machines[id].configure = joining(id)
		s.start(id, settings)
	}
}

// grow is joinSingleNode, after which the clients' topics get three replicas.
func (s *drill) grow(settings staticSettings) {
	s.joinSingleNode(settings)
	s.repair()

	for _, t := range s.topics {
		s.setReplicationFactor(t.topic.name, len(nodes))
	}
	if s.deadLetters != nil {
		s.setReplicationFactor(s.deadLetters.topic.name, len(nodes))
	}
	s.repair()
}

// alone sets the flags of a single node.
func alone(cfg *node.Config) { cfg.Founders, cfg.PeerListener = nil, nil }

// joining returns the flags of a node that finds its cluster with --join.
func joining(id nodeID) func(*node.Config) {
	return func(cfg *node.Config) {
		cfg.Join = slices.DeleteFunc(cfg.Founders, func(address string) bool { return address == id.peerAddress() })
		cfg.Founders, cfg.NodeID = nil, int32(id)
	}
}

// addJoin adds the address of another node to a node's --join.
func (s *drill) addJoin(id, other nodeID) {
	m := s.machines[id]
	flags := m.configure
	m.configure = func(cfg *node.Config) {
		if flags != nil {
			flags(cfg)
		}
		cfg.Join = append(slices.Clone(cfg.Join), other.peerAddress())
	}
}

// resize adds nodes, or removes the newest ones, until the cluster has a size.
func (s *drill) resize(size int) {
	if len(s.members) == 1 && size > 1 {
		s.grow(keepAll)
	}

	if missing := size - len(s.members); missing > 0 {
		s.addNodes(missing)
	} else {
		s.decommission(s.members[size:])
	}
}

// addMember adds a machine that joins the cluster when it starts.
func (s *drill) addMember() nodeID {
	id := nodes[len(nodes)-1] + 1
	for s.machines[id] != nil {
		id++
	}

	s.note("%v is added", id)
	s.addMachine(id, s.newDisk())
	s.members = append(slices.Clone(s.members), id)
	return id
}

// addNodes joins new nodes to a cluster, and waits until it is healthy.
func (s *drill) addNodes(n int) (added []nodeID) {
	for range n {
		id := s.addMember()
		added = append(added, id)
		s.start(id, keepAll)
		s.repair()
	}
	return added
}

// beginDecommission has the cluster move all replicas away from a node.
func (s *drill) beginDecommission(id nodeID) {
	s.note("the operator decommissions %v", id)
	s.members = s.membersBut(id)
	s.insist("decommission "+id.String(), func() error {
		_, err := operate(s, s.anyMember(), adminapi.SetNodeState, adminapi.NodeStateArguments{Node: int32(id), State: adminapi.NodeDecommissioning})
		return err
	})
}

// decommission removes nodes from the cluster, and shuts them down.
func (s *drill) decommission(ids []nodeID) {
	for _, id := range ids {
		s.beginDecommission(id)
		s.repair()
		s.end(byKill, id)
	}
}

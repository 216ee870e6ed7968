package sim

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const (
	dataDir  = "data"
	tickTime = 100 * time.Millisecond
	// jobsMax limits a process's queued background jobs. Further jobs are dropped, as on a real
	// node.
	jobsMax = 64
)

var clusterID = [16]byte{1}

// node is a machine: a disk, a clock and at most one process.
type node struct {
	world *world
	id    uint32
	disk  *memfs.FS
	boot  byte
	// volume is the disk in the machine, and one of volumes.
	volume  *volume
	volumes []*volume
	clock   clock
	// process is nil while the node is down, and ended is when the last one ended.
	process *process
	ended   time.Duration
	full    bool // the process has noticed that the disk is full
	stalled bool // the disk is stalled
	// refusing is set while every call that needs space fails; see callFaults.
	refusing bool
	held     bool // the node stays down
	// cleanerResumes is the end of a pause of the cleaner.
	cleanerResumes time.Duration
	keysIndex      uint64 // of the latest world.keySettings that the node knows
	// staleUntil is the end of a period in which the node cannot confirm its metadata.
	staleUntil time.Duration
}

// process is one run of the broker on a node.
type process struct {
	node      *node
	id        uint64
	scheduler raftgroup.Scheduler
	appends   raftgroup.BacklogBudget
	keyBudget *keyindex.Budget // nil until a replica needs it
	pings     map[uint32]ping  // by node
	mute      bool             // its Raft messages are lost
	fs        *freer
	files     vfs.FS // fs with callFaults
	state     *statefile.File
	flushers  *raftlog.Flushers
	replicas  map[raftid.Group]*member
	// unopened has the errors of the replicas that corruption keeps from opening.
	unopened    map[raftid.Group]error
	stateFaults stateFaults
	wal         walWatch
	direct      directWatch
	sameBoot    bool
	replayTo    raftid.Index // last committed entry of the metadata group at the start
	broken      bool         // it is about to exit
	ended       bool
	frozen      bool // paused
	backlogs    []*backlog
	// flushing, draining and cleaning are set while such an event is scheduled.
	flushing, draining, cleaning bool
	pass                         *pass // the running one, or nil
	jobs                         []job
	conns                        []*conn
	waiting                      int                // submitted batches without a response
	coordinator                  *txnCoordinator    // nil unless it coordinates transactions, or believes so
	accepted                     txn.Connection     // the last connection of a transactional client
	coordinatedIn                batch.Term         // the last term in which it has loaded a coordinator
	shareBudget                  *sharequeue.Budget // nil until a share group needs it
}

// job is a background job of a replica.
type job struct {
	member *member
	run    func()
}

// raftMember is the common interface of partition and metadata replicas.
type raftMember interface {
	raftgroup.Member
	ScheduleMaintenance(raftgroup.MaintenanceTask)
	Close() error
}

// member is a Raft group's replica in a process.
type member struct {
	process     *process
	spec        *groupSpec
	id          raftid.Replica
	log         *raftlog.Log
	raft        raftMember
	partition   *partition.Replica     // nil in the metadata group
	metadata    *controller.Controller // nil in a partition
	catchUp     *catchup.Budget        // nil unless Swarm.RoundBytes is set
	step        func() bool
	due         bool // a turn is scheduled
	closed      bool // while its process runs
	reconciling bool // a round is in progress
	cleaningDue bool // the replica has called CleaningDue
	eraseDue    bool // a round of erasing has begun
	watched     watched
	shareHost   *shareHost // of its latest sharequeue.Leader, or nil
}

// ordered returns the replicas in group order.
func (p *process) ordered() []*member {
	all := make([]*member, 0, len(p.replicas))
	for _, spec := range p.node.world.groups {
		if m := p.replicas[spec.group]; m != nil {
			all = append(all, m)
		}
	}
	return all
}

// start starts a process on the node's disk. It retries after a full disk or an injected failure.
func (n *node) start() {
	w := n.world
	w.processes++
	p := &process{node: n, id: w.processes, replicas: map[raftid.Group]*member{}, pings: map[uint32]ping{}}
	p.appends.Limit = w.swarm.BacklogBytes
	p.unopened, p.replayTo = map[raftid.Group]error{}, w.metadataGroup.ledger.last()
	err := p.open()
	w.trace.add(w.now, "node %d starts: %v", n.id, err)
	switch {
	case err == nil:
		n.process = p
		p.tick()
		p.writeRecoveryPoints()
		p.checkpointWAL()
		p.retries()
		if w.moving() {
			p.followMetadata()
			p.repair()
		}
		p.wake()
	case errors.Is(err, vfs.ErrDiskFull), errors.Is(err, errSync):
		n.disk = n.disk.KillClone() // the process exits
		w.after(w.between(100*time.Millisecond, time.Second), n.restart)
	default:
		w.fail("node %d failed to start: %v", n.id, err)
	}
}

// restart starts a process unless one is running.
func (n *node) restart() {
	switch {
	case n.process != nil || n.held || n.volume.admitted == 0 || n.removed():
	case n.stalled:
		n.world.after(100*time.Millisecond, n.restart)
	default:
		n.start()
	}
}

// open opens all files and starts all replicas.
func (p *process) open() error {
	n := p.node
	if err := errors.Join(n.disk.MkdirAll(dataDir+"/groups"), n.disk.SyncDir(dataDir), n.disk.SyncDir(".")); err != nil {
		return err
	}
	p.stateFaults.process = p
	if err := n.disk.Removals().Unsafe; err != nil {
		return err
	}
	p.fs = newFreer(p)
	p.files = errfs.Wrap(p.fs, callFaults{p})
	disk := errfs.Wrap(p.files, &p.stateFaults)
	state, report, err := statefile.Open(disk, dataDir, [16]byte{n.boot})
	if errors.Is(err, statefile.ErrNotExist) {
		report.SameBoot = true
		state, err = statefile.Create(disk, dataDir, statefile.NodeIdentity{Cluster: clusterID, Node: n.id}, [16]byte{n.boot})
	}
	if err != nil {
		return err
	}
	p.state, p.sameBoot = state, report.SameBoot
	if err := p.replayWAL(); err != nil {
		return err
	}
	for _, spec := range n.world.groups {
		if id := p.replicaAtStart(spec); id != 0 {
			if _, err := p.load(spec, id); err != nil {
				return err
			}
		}
	}
	if err := state.BeginRun(true); err != nil {
		return err
	}
	if err := state.FinishRecovery(); err != nil {
		return err
	}
	p.flushers = raftlog.NewFlushers(0, state, raftlog.Events{Fatal: p.fatal, Full: p.onDiskFull})
	p.flushers.SetPacer(p.fs.pacer)
	p.enableWAL()
	p.enableDirect()
	if bytes := int64(p.node.world.swarm.RoundBytes); bytes > 0 {
		p.flushers.SetSteps(bytes/2, func() int64 { return bytes })
	}
	for _, m := range p.ordered() {
		if err := m.open(); err != nil {
			return fmt.Errorf("start group %d: %w", m.spec.group, err)
		}
	}
	return nil
}

// replicaAtStart returns the replica that a process opens before it has any metadata, or 0.
func (p *process) replicaAtStart(spec *groupSpec) raftid.Replica {
	n := p.node
	switch recorded, _ := p.state.Group(spec.group); {
	case spec.group == 0 || !n.world.moving() && spec.on(n.id):
		return metadata.ReplicaID(int32(n.id), n.volume.admitted)
	case p.state.HasReplica(spec.group):
		return recorded.Replica
	}
	return 0
}

// load opens the log of a replica, which is not started yet. It returns nil for injected corruption.
func (p *process) load(spec *groupSpec, id raftid.Replica) (*member, error) {
	n := p.node
	log, err := p.openLog(spec, id)
	if raftlog.IsCorruption(err) && spec.corrupt(id) {
		n.world.trace.add(n.world.now, "node %d group %d failed to open: %v", n.id, spec.group, err)
		n.world.counts[corruptAtOpen]++
		p.unopened[spec.group] = err
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open group %d: %w", spec.group, err)
	}
	p.replicas[spec.group] = &member{process: p, spec: spec, id: id, log: log}
	p.replicas[spec.group].checkInitialCommit()
	return p.replicas[spec.group], nil
}

func (p *process) logConfig(spec *groupSpec, id raftid.Replica) raftlog.Config {
	n := p.node
	cfg := raftlog.Config{
		FS: p.files, Dir: spec.dir(), State: p.state, SameBoot: p.sameBoot, Identity: spec.identity(id),
		SegmentBytes: n.world.swarm.SegmentBytes, SegmentEntries: n.world.swarm.SegmentEntries,
		Sections: sections.Schema,
	}
	if n.world.moving() {
		cfg.InitialSnapshot = new(spec.initialSnapshot())
	}
	return cfg
}

func (p *groupSpec) initialSnapshot() snapshot.Snapshot {
	return snapshot.Snapshot{
		Cluster: clusterID, Group: p.group, Index: 1, Term: 1, Members: p.ledger.configurations[0].Members,
		Body: p.ledger.initial,
	}
}

// openLog opens a replica's files, creating them if needed, and checks that a replica that has sent
// a message or led is never created again.
func (p *process) openLog(spec *groupSpec, id raftid.Replica) (*raftlog.Log, error) {
	cfg := p.logConfig(spec, id)
	if recorded, _ := p.state.Group(spec.group); !recorded.Live {
		if spec.active[id] {
			return nil, fmt.Errorf("replica %x has lost its state and is created again", id)
		}
		if err := raftlog.CreateGroup(cfg, spec.initialSnapshot()); err != nil {
			return nil, err
		}
		if spec.rules != 0 {
			segments := seglog.Config{FS: cfg.FS, Dir: cfg.Dir, Identity: cfg.Identity, SegmentBytes: cfg.SegmentBytes, SegmentEntries: cfg.SegmentEntries}
			if err := spec.switchRules(segments); err != nil {
				return nil, err
			}
		}
	}
	log, _, err := raftlog.OpenGroup(cfg)
	return log, err
}

func (m *member) open() error {
	n := m.process.node
	m.watched = watched{snapshots: map[raftid.Index]bool{}, opened: m.log.Segments().LastIndex()}
	cfg := raftgroup.Config{
		Log: m.log, Flushers: m.process.flushers, Clock: &n.clock, Logger: n.world.logger.With("node", n.id, "group", m.spec.group),
		Host: &host{m}, Peers: &peers{m.process},
		Stepped: func(step func() bool) { m.step = step },
	}
	return m.openWith(cfg)
}

func (m *member) openWith(cfg raftgroup.Config) (err error) {
	if bytes := m.process.node.world.swarm.RoundBytes; bytes > 0 {
		m.catchUp = catchup.NewSmallBudget(bytes, 8)
		m.catchUp.SetStep(func() int64 { return int64(bytes) })
		cfg.CatchUp = m.catchUp
	}
	if m.spec.group == 0 {
		ignore := func(*metadata.Topic) {}
		m.metadata, err = controller.Open(m.id, cfg, controller.Listener{Topic: ignore, Deleted: ignore, Nodes: func(*metadata.View) {}})
		m.raft = m.metadata
		return err
	}
	cfg.Scheduler, cfg.Backlog = &m.process.scheduler, &m.process.appends
	if n := m.process.node; n.world.queueing() { // a full disk may still have space for share frames
		cfg.ClaimSpace = func(int) bool { return !n.full || n.id%2 == 0 }
	}
	m.partition, err = partition.Open(m.id, cfg, &host{m}, m.process.node.settings())
	m.raft = m.partition
	return err
}

// settings returns the partitions' settings as the node knows them.
func (n *node) settings() *partition.Settings {
	s := n.world.swarm.Settings
	s.MinInSync, s.Keys, s.KeysRevision = n.world.swarm.MinInSync, n.world.keySettings[n.keysIndex], n.keysIndex
	if n.world.deduplicating() {
		s.Keys.LearnRevision = n.world.learnRevision(n.keysIndex)
	}
	return &s
}

// identity returns the identity of one of the Raft group's replicas.
func (p *groupSpec) identity(replica raftid.Replica) seglog.Identity {
	id := seglog.Identity{Cluster: clusterID, Group: p.group, Replica: replica, Partition: -1}
	if p.group > 0 {
		id.Topic, id.Partition = [16]byte{2}, int32(p.group)
	}
	return id
}

func firstReplica(node uint32) raftid.Replica { return raftid.Replica(node)<<32 | 1 }

// tick ticks the partitions that are awake, and the metadata group, which never sleeps. After a
// pause, the missed ticks count as one.
func (p *process) tick() {
	p.later(tickTime+p.node.world.between(0, 2*time.Millisecond), func() {
		p.flushers.Tick()
		if m := p.replicas[0]; m != nil {
			m.raft.Tick()
		}
		p.scheduler.Tick(p.livePeers(), raftgroup.DiskFull.If(p.node.full))
		p.wake()
		p.tick()
	})
}

// writeRecoveryPoints writes the recovery points periodically.
func (p *process) writeRecoveryPoints() {
	p.later(p.node.world.between(200*time.Millisecond, 1500*time.Millisecond), func() {
		if !p.node.stalled {
			p.flushers.WriteRecoveryPoints()
			p.flushers.QueueIdleWork()
		}
		p.writeRecoveryPoints()
	})
}

// retries periodically retries writes that failed on a full disk, as a real node does.
func (p *process) retries() {
	p.later(500*time.Millisecond, func() {
		if p.flushers.Parked() > 0 {
			p.flushers.Retry()
			p.wake()
		}
		for _, m := range p.ordered() {
			m.raft.ScheduleMaintenance(raftgroup.TaskRetrySnapshots)
		}
		p.retries()
	})
}

// wake schedules all of the process's pending work.
func (p *process) wake() {
	for _, m := range p.ordered() {
		m.wake()
	}
	p.flush()
	p.drain()
}

// wake schedules turns of the replica until it has no more work.
func (m *member) wake() {
	p, w := m.process, m.process.node.world
	if m.due {
		return
	}
	m.due = true
	p.later(w.pace(w.swarm.Turn), func() {
		if m.due = false; m.closed {
			return
		}
		buffered := m.log.Segments().Buffered()
		worked := m.step()
		if m.log.Segments().Buffered() > buffered {
			w.counts[walInMemory]++
		}
		m.watch()
		if worked {
			m.wake()
			p.flush()
			p.drain()
		}
	})
}

// flush schedules one job of the flushers.
func (p *process) flush() {
	if p.flushing || p.node.stalled {
		return
	}
	p.flushing = true
	w, began := p.node.world, p.fs.pacer.Now()
	p.later(w.pace(w.swarm.Flush), func() {
		if p.flushing = false; p.node.stalled {
			return
		}
		if p.stepFlushers() && !p.ended {
			p.fs.pacer.ObserveSync(began) // the delay of this event stands for that of the sync
			p.wake()
		}
	})
}

// drain schedules one background job.
func (p *process) drain() {
	if p.draining || len(p.jobs) == 0 || p.node.stalled {
		return
	}
	p.draining = true
	w := p.node.world
	p.later(w.pace(w.swarm.Job), func() {
		if p.draining = false; p.node.stalled {
			return
		}
		at := w.rng.IntN(len(p.jobs))
		job := p.jobs[at]
		p.jobs = slices.Delete(p.jobs, at, at+1)
		if job.member.closed {
			p.drain()
			return
		}
		job.member.watch() // the job may delete entries that were not checked yet
		job.run()
		job.member.checkSnapshots()
		p.wake()
	})
}

// fatal handles raftlog.Events.Fatal: the process exits and the machine stays up.
func (p *process) fatal(err error) {
	w := p.node.world
	w.trace.add(w.now, "node %d: fatal: %v", p.node.id, err)
	w.counts["failed fsyncs"]++
	p.broken = true
	if !errors.Is(err, errSync) {
		w.fail("node %d: %v", p.node.id, err)
	}
	w.after(0, func() { p.node.crash(p) })
}

// onDiskFull handles raftlog.Events.Full. A disk that refuses writes still reports free space, so its
// process may go on accepting appends.
func (p *process) onDiskFull(err error) {
	n, w := p.node, p.node.world
	w.trace.add(w.now, "node %d: full: %v", n.id, err)
	n.full = n.full || !n.refusing || w.chance(200)
}

// end ends the process. Its waiters never get a response.
func (p *process) end() {
	p.countSleep(exitAsleep)
	p.ended = true
	p.node.process, p.node.ended = nil, p.node.world.now
	p.node.world.calls.cancel(p)
	for _, c := range p.conns {
		p.node.world.after(p.node.world.between(0, p.node.world.swarm.Latency), c.broken)
	}
}

func newLogger(w *world) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{
		Level: slog.LevelInfo,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	}))
}

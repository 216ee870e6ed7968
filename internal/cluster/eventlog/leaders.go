package eventlog

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// CheckInterval is how often unsettled Raft groups are checked.
	CheckInterval = time.Second
	// settleChecks is the number of checks, 3 to 4 s, after which a Raft group without a leader has
	// lost its quorum and a new leader's ISR counts as it is. An election takes at most 2 s.
	settleChecks = 4
	// firstElectionTerm is the term of a new Raft group's first leader.
	firstElectionTerm = 2
)

// Leaders logs the leader, ISR and quorum changes of the local replicas of replicated Raft
// groups. It is safe for concurrent use.
type Leaders struct {
	self int32
	up   func(node int32) bool // must not block
	// starting reports that new replicas may not have looked for a leader yet.
	starting func() bool

	mu sync.Mutex
	// unsettled counts the checks of each replica that has no leader, or that leads and has not
	// established its ISR yet.
	unsettled map[*Replica]int
}

// Replica is the state of one replica in a Leaders, whose mutex guards it.
type Replica struct {
	owner     *Leaders
	log       *slog.Logger // must not block
	group     raftid.Group
	placement func() metadata.Placement // must not block
	online    func() bool               // false once the replica is closed or offline

	current raftgroup.Leadership
	// leader and term identify the latest known leader; leader is 0 before the first.
	leader int32
	term   batch.Term
	// isr is the ISR as last logged or, for a new leader, all replicas.
	isr          []int32
	isrSettled   bool
	noQuorum     bool      // the loss of the quorum was logged
	leaderLostAt time.Time // by the monotonic clock
}

// Init must precede Track. self is this node, and up and starting must not block.
func (l *Leaders) Init(self int32, up func(node int32) bool, starting func() bool) {
	l.self, l.up, l.starting = self, up, starting
	l.unsettled = make(map[*Replica]int)
}

// Track starts tracking a replica that is about to open. Nothing is logged while its Raft group has
// a single voter.
func (l *Leaders) Track(group raftid.Group, placement func() metadata.Placement, log *slog.Logger, online func() bool) *Replica {
	r := &Replica{
		owner: l, log: log, group: group, placement: placement, online: online,
		leaderLostAt: monotonic.Now(),
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !r.alone() {
		l.unsettled[r] = 0
	}
	return r
}

func (r *Replica) alone() bool { return len(r.placement().Live) == 1 }

// staying returns the nodes of the voters that are not being removed, ascending.
func (r *Replica) staying() []int32 {
	p := r.placement()
	return metadata.NodesOf(slices.DeleteFunc(slices.Clone(p.Voters), func(id raftid.Replica) bool { return !slices.Contains(p.Wanted, id) }))
}

// Observe logs how a replica's view differs from its previous one.
func (r *Replica) Observe(now raftgroup.Leadership) {
	if r.alone() {
		return
	}
	l := r.owner
	l.mu.Lock()
	defer l.mu.Unlock()
	hadLeader := r.current.Leader != 0
	r.current = now
	if now.Leader == 0 {
		if hadLeader {
			l.unsettled[r], r.leaderLostAt = 0, monotonic.Now()
		}
		return
	}
	leader := now.Leader.Node()
	if leader != r.leader || now.Term != r.term {
		r.logLeader(leader, now.Term)
		r.leader, r.term, r.isr, r.isrSettled = leader, now.Term, r.staying(), false
		l.unsettled[r] = 0
	}
	if r.noQuorum {
		r.noQuorum = false
		r.logQuorumRegained()
	}
	if leader != l.self || r.group == datadir.MetadataGroup {
		delete(l.unsettled, r)
		return
	}
	// A new leader's ISR starts with itself and fills as the followers respond. That is no change.
	if r.isrSettled || !slices.ContainsFunc(without(r.staying(), r.currentISR()), l.up) {
		r.logISR()
	}
}

// Check logs the replicas that have been unsettled for too long. The node calls it every
// CheckInterval.
func (l *Leaders) Check() {
	for _, r := range l.overdue() {
		online := r.online() // takes other locks
		l.mu.Lock()
		if l.unsettled[r] >= settleChecks {
			delete(l.unsettled, r)
			switch {
			case !online, r.group != datadir.MetadataGroup && !slices.Contains(r.staying(), l.self):
			case r.current.Leader == 0:
				r.noQuorum = true
				r.logQuorumLost()
			default:
				r.logISR()
			}
		}
		l.mu.Unlock()
	}
}

// overdue counts a check, and returns the replicas that have reached settleChecks.
func (l *Leaders) overdue() (due []*Replica) {
	starting := l.starting()
	l.mu.Lock()
	defer l.mu.Unlock()
	for r := range l.unsettled {
		if starting && r.leader == 0 && r.group != datadir.MetadataGroup {
			continue
		}
		l.unsettled[r]++
		if l.unsettled[r] >= settleChecks {
			due = append(due, r)
		}
	}
	return due
}

// logLeader logs a new leader. The first leader that a partition's replica learns of is no change,
// unless the replica has itself won an election other than the partition's first.
func (r *Replica) logLeader(leader int32, term batch.Term) {
	var previous []any
	if r.leader != 0 {
		previous = []any{"previous_leader", r.leader}
	}
	switch {
	case r.group == datadir.MetadataGroup:
		r.log.Info("metadata leader changed", append([]any{"leader", leader, "term", int64(term)}, previous...)...)
	case r.leader != 0 || leader == r.owner.self && term > firstElectionTerm:
		r.log.Info("partition leader changed", append([]any{"leader", leader, "leader_epoch", int64(term)}, previous...)...)
	}
}

// logISR settles a leader's ISR and logs how it has changed.
func (r *Replica) logISR() {
	delete(r.owner.unsettled, r)
	isr := r.currentISR()
	if removed := without(without(r.isr, isr), without(r.isr, r.staying())); len(removed) > 0 {
		r.log.Warn("ISR shrank", "isr", humanize.IDs(isr), "removed", humanize.IDs(removed))
	}
	if added := without(isr, r.isr); len(added) > 0 {
		r.log.Info("ISR expanded", "isr", humanize.IDs(isr), "added", humanize.IDs(added))
	}
	r.isr, r.isrSettled = isr, true
}

func (r *Replica) logQuorumLost() {
	voters := metadata.NodesOf(r.placement().Voters)
	attrs := []any{"replicas", humanize.IDs(voters)}
	if down := slices.DeleteFunc(voters, r.owner.up); len(down) > 0 {
		attrs = append(attrs, "unreachable", humanize.IDs(down))
	}
	if r.group == datadir.MetadataGroup {
		r.log.Warn("metadata quorum lost", attrs...)
	} else {
		r.log.Warn("partition quorum lost", attrs...)
	}
}

func (r *Replica) logQuorumRegained() {
	attrs := []any{"leader", r.leader, "leaderless_for", monotonic.Since(r.leaderLostAt).Round(100 * time.Millisecond).String()}
	if r.group == datadir.MetadataGroup {
		r.log.Info("metadata quorum regained", attrs...)
	} else {
		r.log.Info("partition quorum regained", attrs...)
	}
}

func (r *Replica) currentISR() []int32 { return metadata.NodesOf(r.current.InSync) }

// without returns the nodes of a that are not in b.
func without(a, b []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(a), func(node int32) bool { return slices.Contains(b, node) })
}

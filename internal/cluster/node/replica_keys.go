package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"strings"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/keycalls"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/pacing"
)

// The jobs of each kind that run at once. A replica has at most one of each.
const (
	// keyLookupsMax is high, so that slow reads of some partitions delay no others. Each may
	// occupy a thread.
	keyLookupsMax = 256
	keyFlushesMax = 16
	// keyMergesMax is low, because a merge takes up to 40 MiB and competes with appends.
	keyMergesMax = 2
)

// keyMergeStepBytes is about what a merge writes between two pauses.
const keyMergeStepBytes = 2 << 20

// errNoRoomToMerge is no vfs.ErrDiskFull, which would make the node release its reserve.
var errNoRoomToMerge = errors.New("too little disk space to merge key runs")

// keyWork is what the partitions with idempotency keys share on a node.
type keyWork struct {
	budget  *keyindex.Budget
	queues  [keydedup.JobMerge + 1]workqueue.Queue // by keydedup.Job
	codecs  keyrules.Codecs
	counts  localreplicas.KeyCounters
	calls   *keycalls.Router // set before any replica is opened
	letters *deadletter.Service
}

func (w *keyWork) init(memoryBytes int64, plan memlimit.Plan, large record.SharedDecompressor) {
	w.budget, w.codecs.DecompressLarge = keyindex.NewBudget(memoryBytes), large
	w.queues[keydedup.JobLookup].Limit = keyLookupsMax
	w.queues[keydedup.JobInquiry].Limit = keyLookupsMax
	w.queues[keydedup.JobRewrite].Limit = max(plan.Decompressors(runtime.GOMAXPROCS(0)), 2) // each holds an uncompressed batch
	w.queues[keydedup.JobCompare].Limit = 2 * w.queues[keydedup.JobRewrite].Limit           // most only read
	w.queues[keydedup.JobResend].Limit = 1
	w.queues[keydedup.JobDigest].Limit = 2
	w.queues[keydedup.JobLearn].Limit = 1
	w.queues[keydedup.JobFlush].Limit = keyFlushesMax
	w.queues[keydedup.JobMerge].Limit = keyMergesMax
}

// close ends the calls of the closed replicas, and waits for their jobs, which end at their next step.
func (w *keyWork) close() {
	if w.calls != nil {
		w.calls.Close()
	}
	for i := range w.queues {
		w.queues[i].Wait()
	}
}

// keyHost implements keydedup.Host.
type keyHost struct {
	slot     localreplicas.Slot
	keys     *keyWork
	metadata *controller.Controller
	space    *diskspace.Monitor
	pacer    *pacing.Pacer
	random   io.Reader
	fatal    func(error)
	running  context.Context
}

// RunKeyJob implements keydedup.Host.
func (h *keyHost) RunKeyJob(kind keydedup.Job, job func()) { h.keys.queues[kind].Add(job) }

// KeyBudget implements keydedup.Host.
func (h *keyHost) KeyBudget() *keyindex.Budget { return h.keys.budget }

// KeyCodecs implements keydedup.Host.
func (h *keyHost) KeyCodecs() *keyrules.Codecs { return &h.keys.codecs }

// NewKeySecret implements keydedup.Host. It prefers the topic's secret. Without randomness the
// node cannot go on.
func (h *keyHost) NewKeySecret() (s keyrules.Secret) {
	if t, ok := h.metadata.View().ByID(h.slot.ID().Topic); ok {
		if shared, ok := topicKeySecret(t); ok {
			return shared
		}
	}

	if _, err := io.ReadFull(h.random, s[:]); err != nil {
		h.fatal(fmt.Errorf("generate the secret of idempotency keys: %w", err))
	}
	return s
}

// KeyMergePause implements keydedup.Host. A merge rests and claims disk space like a cleaner
// pass, but ignores the cleaner's settings: lookups get slower while runs pile up.
func (h *keyHost) KeyMergePause() func() error {
	room, task := cleaning.NewRoom(h.space), h.pacer.Start(h.running)
	return func() error {
		if task.Step() != nil {
			return fs.ErrClosed
		}
		if room.Claim(keyMergeStepBytes) != nil {
			return errNoRoomToMerge
		}
		return nil
	}
}

// maintainKeys lets idle replicas expire their idempotency keys and give memory back, whatever the
// intervals of the retention and producer checks are.
func (n *Node) maintainKeys() {
	for _, r := range n.localReplicas.Replicas() {
		if r.Status().KeysHeld > 0 {
			r.ScheduleMaintenance(raftgroup.TaskRetention)
		}
	}
}

// ReplicatesKeyCounts implements keydedup.Host.
func (h *keyHost) ReplicatesKeyCounts() bool { return true }

// HashesPayloads implements keydedup.Host.
func (h *keyHost) HashesPayloads() bool { return true }

// DigestKind implements keydedup.Host.
func (h *keyHost) DigestKind() keyrules.DigestKind { return keyrules.DigestOfKeys }

// CountKeys implements keydedup.Host.
func (h *keyHost) CountKeys(counts keydedup.Counts) {
	h.slot.CountKeys(counts)
	if t, ok := h.metadata.View().ByID(h.slot.ID().Topic); ok {
		if t.Internal() { // stored conflicts are counted for their own topics
			return
		}
		// The conflict that `oncemq verify` sends to its own topic must not fire an alert.
		if strings.HasPrefix(t.Name, adminapi.VerifyTopicPrefix) {
			counts.Conflicts = 0
		}
	}
	h.keys.counts.Add(counts)
}

// KeyCounts returns what this node has counted as the leader of a partition since it started.
func (n *Node) KeyCounts(topic [16]byte, index int32) keydedup.Counts {
	if slot, ok := n.localReplicas.Find(topic, index); ok {
		return slot.KeyCounts()
	}
	return keydedup.Counts{}
}

// KeyStats describes the idempotency keys on a node.
type KeyStats struct {
	// Counts sums Node.KeyCounts, including deleted topics, but not the conflicts of `oncemq verify`.
	Counts keydedup.Counts
	Index  keyindex.Stats
	// DiskBytes is the size of the key runs of all replicas.
	DiskBytes int64
}

func (n *Node) keyStats() KeyStats {
	v := KeyStats{Counts: n.keys.counts.Load(), Index: n.keys.budget.Stats()}
	for _, r := range n.localReplicas.Replicas() {
		v.DiskBytes += r.KeyBytes()
	}
	return v
}

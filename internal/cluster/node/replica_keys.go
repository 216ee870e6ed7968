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
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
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
	queues  [partition.KeyMerge + 1]workqueue.Queue // by partition.KeyJob
	codecs  keyrules.Codecs
	counts  localreplicas.KeyCounters
	calls   *keycalls.Router // set before any replica is opened
	letters *deadletter.Service
}

func (w *keyWork) init(memoryBytes int64, plan memlimit.Plan, large record.SharedDecompressor) {
	w.budget, w.codecs.DecompressLarge = keyindex.NewBudget(memoryBytes), large
	w.queues[partition.KeyLookup].Limit = keyLookupsMax
	w.queues[partition.KeyInquiry].Limit = keyLookupsMax
	w.queues[partition.KeyRewrite].Limit = max(plan.Decompressors(runtime.GOMAXPROCS(0)), 2) // each holds an uncompressed batch
	w.queues[partition.KeyCompare].Limit = 2 * w.queues[partition.KeyRewrite].Limit          // most only read
	w.queues[partition.KeyResend].Limit = 1
	w.queues[partition.KeyDigest].Limit = 2
	w.queues[partition.KeyLearn].Limit = 1
	w.queues[partition.KeyFlush].Limit = keyFlushesMax
	w.queues[partition.KeyMerge].Limit = keyMergesMax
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

// keyHost implements partition.KeyHost.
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

// RunKeyJob implements partition.KeyHost.
func (h *keyHost) RunKeyJob(kind partition.KeyJob, job func()) { h.keys.queues[kind].Add(job) }

// KeyBudget implements partition.KeyHost.
func (h *keyHost) KeyBudget() *keyindex.Budget { return h.keys.budget }

// KeyCodecs implements partition.KeyHost.
func (h *keyHost) KeyCodecs() *keyrules.Codecs { return &h.keys.codecs }

// NewKeySecret implements partition.KeyHost. It prefers the topic's secret. Without randomness the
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

// KeyMergePause implements partition.KeyHost. A merge rests and claims disk space like a cleaner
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

// ReplicatesKeyCounts implements partition.KeyHost.
func (h *keyHost) ReplicatesKeyCounts() bool { return h.metadata.View().Version() >= metadata.Version3 }

// HashesPayloads implements partition.KeyHost.
func (h *keyHost) HashesPayloads() bool { return h.metadata.View().Version() >= metadata.Version4 }

// DigestKind implements partition.KeyHost.
func (h *keyHost) DigestKind() keyrules.DigestKind {
	if h.metadata.View().Version() < metadata.Version5 {
		return keyrules.DigestOfPayloads
	}
	return keyrules.DigestOfKeys
}

// LearnsKeys implements partition.KeyHost.
func (h *keyHost) LearnsKeys() bool { return h.metadata.View().Version() >= metadata.Version5 }

// CountKeys implements partition.KeyHost.
func (h *keyHost) CountKeys(counts partition.KeyCounts) {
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
func (n *Node) KeyCounts(topic [16]byte, index int32) partition.KeyCounts {
	if slot, ok := n.localReplicas.Find(topic, index); ok {
		return slot.KeyCounts()
	}
	return partition.KeyCounts{}
}

// KeyStats describes the idempotency keys on a node.
type KeyStats struct {
	// Counts sums Node.KeyCounts, including deleted topics, but not the conflicts of `oncemq verify`.
	Counts partition.KeyCounts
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

package sim

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds what the nodes do for idempotency keys, and the faults that are aimed at that.

// deduplicates reports whether a seed has Swarm.Resend: two of seven do.
func deduplicates(seed uint64) bool { return seed%7 == 3 || seed%7 == 6 }

func (w *world) deduplicating() bool { return w.swarm.Resend > 0 }

// keys gives a Swarm idempotency keys. Memtables and runs hold a few rows, and tags often match by
// chance. Only a leap or a rest lets a window pass.
func (d drawer) keys(s *Swarm) {
	s.Resend, s.KeyFaults, s.KeyMemory = 100+d.IntN(500), d.rate(20), []int64{1, 4 << 10, 512 << 20}[d.IntN(3)]
	s.Reconfigure = d.maybe(500*time.Millisecond, 4*time.Second)
	s.CountFrom, s.HashFrom = s.Upgrade, d.maybe(200*time.Millisecond, 2*time.Second)
	s.Think, s.Untimed, s.Upgrade, s.Rules = max(s.Think, 30*time.Millisecond), false, 0, 0
	s.Safety = s.Safety * 7 / 10 // so that the seed takes no longer than without keys
	if s.Leap == 0 && s.Rest == 0 {
		s.Rest = d.span(2*time.Second, 8*time.Second)
	}
	s.Settings.KeyIndex = keyindex.Options{MemtableRows: 4 << d.IntN(5), RunRows: 64 << d.IntN(6), TagBits: []int{2, 2, 16}[d.IntN(3)]}
	if s.Reconfigure == 0 || d.IntN(4) > 0 {
		s.Settings.Keys = d.keySettings(s)
	}
}

func (d drawer) keySettings(s *Swarm) keyrules.Settings {
	k := keyrules.Settings{By: keyrules.ByHeader + keyrules.By(d.IntN(3)), Window: time.Duration(60+d.IntN(180)) * time.Second, KeysMax: keyrules.NoKeysMax}
	if k.By == keyrules.ByHeader || s.Settings.Compaction.Compact {
		k.By, k.Header = keyrules.ByHeader, keyHeaders[d.IntN(len(keyHeaders))]
	}
	if d.IntN(3) == 0 {
		k.KeysMax, k.WindowMin = 20<<d.IntN(5), []time.Duration{0, 0, time.Second, time.Minute}[d.IntN(4)]
	}
	k.Missing, k.Conflict = keyrules.Missing(d.IntN(6)/5), keyrules.Conflict(d.IntN(6)/5)
	return k
}

// reconfigure changes the topic's key settings. Most changes keep the keys.
func (w *world) reconfigure() {
	now, next := w.keySettings[len(w.keySettings)-1], drawer{w.rng}.keySettings(w.swarm)
	switch {
	case !now.Enabled():
	case w.chance(100):
		next = keyrules.Settings{}
	case w.chance(700):
		next.By, next.Header = now.By, now.Header
	}
	if w.sharingKeys() && next.Enabled() {
		next = drawer{w.rng}.topicSettings(next, w.topic.partitions, true)
	}
	w.announceKeySettings(next)
}

// healKeys lifts dedup.keys.max, which may reject new keys for longer than the liveness phase.
func (w *world) healKeys() {
	next := w.keySettings[len(w.keySettings)-1]
	if next.WindowMin > 0 {
		next.KeysMax = keyrules.NoKeysMax
	}
	w.announceKeySettings(next)
}

// announceKeySettings commits settings to the metadata. Some nodes learn of them seconds later,
// and always those in late.
func (w *world) announceKeySettings(settings keyrules.Settings, late ...uint32) {
	index := uint64(len(w.keySettings))
	w.keySettings = append(w.keySettings, settings)
	w.trace.add(w.now, "key settings %d: %+v", index, settings)
	for _, n := range w.nodes {
		delay := w.pace(3 * time.Second >> w.rng.IntN(8))
		if slices.Contains(late, n.id) {
			delay = 1500 * time.Millisecond
		}
		w.after(delay, func() {
			if n.keysIndex = max(n.keysIndex, index); n.process == nil {
				return
			}
			for _, m := range n.process.ordered() {
				if m.partition != nil {
					m.partition.ApplyConfig(n.settings)
					m.wake()
				}
			}
		})
	}
}

// extractKeys does what a connection does. Without keys, the partition extracts them itself.
func (w *world) extractKeys(replica *partition.Replica, s *partition.Submission) {
	scheme := replica.Status().KeyScheme
	if scheme == nil || w.chance(100) {
		return
	}
	keys, err := scheme.ExtractBatch(&keyCodecs, s.Batch, s.Header)
	if s.Keys = &keys; err != nil {
		w.fail("extract keys: %v", err)
	}
}

// RunKeyJob implements keydedup.Host. The jobs do not wait for each other.
func (h *host) RunKeyJob(kind keydedup.Job, run func()) {
	m, w := h.member, h.member.process.node.world
	writes, delay := kind == keydedup.JobFlush || kind == keydedup.JobMerge, w.swarm.Flush
	if writes {
		delay = w.swarm.Job
	}
	if kind == keydedup.JobInquiry && w.fault(w.swarm.RoundFaults/2) { // the search outlasts its term
		delay = 300 * time.Millisecond
		w.after(2*w.swarm.Latency, func() { w.bounce(m) })
	}
	var begin func()
	begin = func() {
		switch p := m.process; {
		case m.closed:
		case p.node.stalled:
			p.later(tickTime, begin)
		default:
			w.countIf(runsRead, kind == keydedup.JobLookup)
			w.countIf(runsSearched, kind == keydedup.JobInquiry)
			if writes {
				w.strikeRun(p)
			}
			run()
			if kind != keydedup.JobCompare && kind != keydedup.JobResend && kind != keydedup.JobDigest { // partitions without keys have those too
				m.checkRuns()
			}
			p.wake()
		}
	}
	m.process.later(w.pace(delay), begin)
}

// strikeRun sometimes aims a fault at the flush or merge that is about to run.
func (w *world) strikeRun(p *process) {
	if !w.fault(w.swarm.KeyFaults / 2) {
		return
	}
	w.counts[runsStruck]++
	switch w.rng.IntN(3) {
	case 0:
		p.node.fill()
	case 1:
		p.node.disk.FailSync(errSync) // the job stops halfway
		fallthrough
	default:
		w.after(0, p.node.powerOff)
	}
}

// strikeFrame sometimes ends an append with a keys frame, as its size limit could. The leader then
// sends nothing more and loses power, so that the frame may be committed without its batch.
func (w *world) strikeFrame(from *process, m *pb.Message) {
	at := slices.IndexFunc(m.GetEntries(), func(e *pb.Entry) bool {
		c, ok := raftlog.DecodeCommand(e.GetData())
		return ok && c.Kind == seglog.KindKeys
	})
	if at >= 0 && m.GetType() == pb.MsgApp && w.fault(w.swarm.KeyFaults*2) {
		m.Entries, from.mute = m.Entries[:at+1], true
		w.after(0, from.node.powerOff)
	}
}

var keyCodecs keyrules.Codecs

// KeyCodecs implements keydedup.Host.
func (h *host) KeyCodecs() *keyrules.Codecs { return &keyCodecs }

// KeyMergePause implements keydedup.Host.
func (h *host) KeyMergePause() func() error { return nil }

// KeyBudget implements keydedup.Host.
func (h *host) KeyBudget() *keyindex.Budget {
	p := h.member.process
	if p.keyBudget == nil {
		p.keyBudget = keyindex.NewBudget(p.node.world.swarm.KeyMemory)
	}
	return p.keyBudget
}

// NewKeySecret implements keydedup.Host. With topic scope, most partitions share one.
func (h *host) NewKeySecret() (secret keyrules.Secret) {
	w := h.member.process.node.world
	if w.sharingKeys() && w.chance(700) {
		return keyrules.Secret{1}
	}

	for i := range secret {
		secret[i] = byte(w.rng.Uint32())
	}
	return secret
}

// ReplicatesKeyCounts implements keydedup.Host.
func (h *host) ReplicatesKeyCounts() bool {
	n := h.member.process.node
	return n.world.now >= n.world.swarm.CountFrom*time.Duration(n.id)
}

// HashesPayloads implements keydedup.Host. The nodes learn of the cluster version one by one.
func (h *host) HashesPayloads() bool {
	n := h.member.process.node
	return n.world.now >= (n.world.swarm.CountFrom+n.world.swarm.HashFrom)*time.Duration(n.id)
}

// DigestKind implements keydedup.Host. Cluster version 5 follows version 4.
func (h *host) DigestKind() keyrules.DigestKind {
	n := h.member.process.node
	if n.world.now < (n.world.swarm.CountFrom+2*n.world.swarm.HashFrom)*time.Duration(n.id) {
		return keyrules.DigestOfPayloads
	}
	return keyrules.DigestOfKeys
}

// CountKeys implements keydedup.Host.
func (h *host) CountKeys(keydedup.Counts) {}

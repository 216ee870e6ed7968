package partition

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file tells other partitions and clients which keys a leader holds. The leader confirms its
// leadership and searches its runs at the same time, and then responds within one turn. It never
// waits for its own queue, because that may be waiting for the partition that asks.

const (
	// maxInquiryBytes limits the inquiries that wait in one partition. Each counts inquiryBytes, and
	// for each key its length and inquiryKeyBytes.
	maxInquiryBytes = 32 << 20
	inquiryBytes    = 4 << 10
	inquiryKeyBytes = 48
	// maxLoopInquiryBytes is the largest inquiry that is hashed on the loop goroutine.
	maxLoopInquiryBytes = 32 << 10
)

// inquiry is a call of CheckKeys or LookUpKey.
type inquiry struct {
	keys [][]byte
	// respond is called in every turn once the inquiry is confirmed and searched, until it returns
	// true. Otherwise fail is called.
	respond func(*inquiry) bool
	fail    func(error)

	admitted     time.Time
	bytes        int
	scheme       *keyrules.Scheme
	lookup       *keyindex.Lookup
	fingerprints []keyindex.Fingerprint

	confirmed, searched, ended bool
	err                        error
}

// replying holds a leader's inquiries, which all end when it steps down.
type replying struct {
	inquiries []*inquiry
	bytes     int
	searching bool // a KeyInquiry job runs
	// The records below replicated are on min.insync.replicas replicas. Those below nextOffset are
	// once the entry nextIndex is.
	replicated, nextOffset batch.Offset
	nextIndex              seglog.Index
	// The entries up to done are applied and on min.insync.replicas replicas. stall is the time for
	// which later entries have waited without any of them getting there.
	done  seglog.Index
	stall failure
}

// CheckKeys replies to the query of another partition of the topic. It does not block. It calls done
// once, on the loop goroutine or before it returns, and done must not block either. A slow disk can
// delay that without limit.
func (r *Replica) CheckKeys(q keyround.Query, done func(keyround.Reply)) {
	sm := r.sm
	r.inquire(&inquiry{keys: q.Keys, fail: func(error) { done(keyround.Reply{}) }, respond: func(in *inquiry) bool {
		done(sm.reply(q, in))
		return true
	}})
}

func (sm *stateMachine) reply(q keyround.Query, in *inquiry) keyround.Reply {
	k := sm.keys
	if q.Agreement != k.applied.Settings().Agreement() || q.Agreement != k.pending.Settings().Agreement() {
		return keyround.Reply{}
	}
	reply, own := keyround.Reply{OK: true}, sm.host.Partition()
	for i, fp := range in.fingerprints {
		f := sm.findInLog(in, i)
		switch {
		case f.State == keyround.Free:
			f.State = k.asking.round.Contest(fp, own, q.From)
		case f.State == keyround.Busy && k.replying.stall.overdue(sm.raft.Now()):
			// Otherwise each retry of a copy would hold up the other partition's queue once more.
			f.State = keyround.Unavailable
		}
		if f.State != keyround.Free {
			reply.Findings = append(reply.Findings, f)
		}
		if f.State == keyround.Stored {
			reply.ChecksumSecret = in.scheme.ChecksumSecret()
		}
	}
	return reply
}

// findInLog returns what the committed and the proposed entries say about key i of an inquiry.
func (sm *stateMachine) findInLog(in *inquiry, i int) keyround.Finding {
	k, f := sm.keys, keyround.Finding{Key: int32(i)}
	row, committed := in.lookup.Find(i, in.fingerprints[i])
	_, proposed := k.head[in.fingerprints[i]]
	switch {
	case !committed || row.Offset < k.applied.Floor():
		if proposed {
			f.State = keyround.Busy
		}
	case row.Offset < k.pending.Floor(): // the entry that removes the key may still be lost
		f.State = keyround.Busy
	case row.Offset < k.replying.replicated:
		f.State, f.Offset, f.Checksum = keyround.Stored, row.Offset, row.Checksum
	case sm.checkMinISR(sm.raft.Now(), -1) != nil:
		f.State = keyround.Unavailable
	default:
		f.State = keyround.Busy
	}
	return f
}

// HeldKey describes an idempotency key that a partition holds.
type HeldKey struct {
	// Offset is that of the key's record, which may have been deleted since.
	Offset batch.Offset
	// Remaining is the log time until the key expires, unless it is evicted before.
	Remaining time.Duration
}

// LookUpKey returns where a confirmed leader holds an idempotency key, or nil if it does not, as
// always with dedup.by=content. It waits while the key's batch is in flight. The errors are
// ErrNotEnoughReplicas, ErrKeysBehind, the context's error, and those of package raftgroup.
func (r *Replica) LookUpKey(ctx context.Context, key []byte) (*HeldKey, error) {
	var held *HeldKey
	sm, ended := r.sm, make(chan error, 1)
	r.inquire(&inquiry{keys: [][]byte{slices.Clone(key)}, fail: func(err error) { ended <- err }, respond: func(in *inquiry) bool {
		switch f := sm.findInLog(in, 0); f.State {
		case keyround.Busy:
			return ctx.Err() != nil
		case keyround.Unavailable:
			ended <- ErrNotEnoughReplicas
			return true
		case keyround.Stored:
			held = &HeldKey{f.Offset, sm.keys.pending.Remaining(f.Offset, sm.logTime(sm.raft.Now()))}
		}
		ended <- nil
		return true
	}})
	select {
	case err := <-ended:
		return held, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (r *Replica) inquire(in *inquiry) {
	if r.loop == nil {
		in.fail(r.offline())
		return
	}
	in.bytes = inquiryBytes
	for _, key := range in.keys {
		in.bytes += inquiryKeyBytes + len(key)
	}
	if r.postedInquiryBytes.Load() >= maxInquiryBytes {
		in.fail(ErrKeysBehind)
		return
	}
	r.postedInquiryBytes.Add(int64(in.bytes))
	posted := r.loop.Post(func(now time.Time) {
		r.postedInquiryBytes.Add(-int64(in.bytes))
		if err := r.sm.admitInquiry(now, in); err != nil {
			in.fail(err)
		}
	})
	if !posted {
		r.postedInquiryBytes.Add(-int64(in.bytes))
		in.fail(raftgroup.ErrStopped)
	}
}

func (sm *stateMachine) admitInquiry(now time.Time, in *inquiry) error {
	sm.raft.SetNow(now)
	if err := sm.raft.CheckReady(); err != nil {
		return err
	}
	k := sm.keys
	if k != nil && !sm.host.MetadataStale() { // a partition without batches must learn new settings too
		sm.stageKeySettings()
		sm.proposeStaged()
	}
	if !sm.pendingKeys().Enabled() {
		return errKeySource
	}
	if k.replying.bytes >= maxInquiryBytes {
		return ErrKeysBehind
	}
	k.replying.inquiries, k.replying.bytes = append(k.replying.inquiries, in), k.replying.bytes+in.bytes
	in.admitted, in.scheme, in.lookup = now, k.pending.Scheme(), k.index.NewLookup()
	if in.bytes <= maxLoopInquiryBytes {
		in.fingerprints = in.scheme.Fingerprints(in.keys)
		// A probe waits behind a running search, or it would report a hung disk as available.
		in.searched = (len(in.keys) > 0 || !k.replying.searching) && in.lookup.TryInMemory(in.fingerprints)
	}
	sm.raft.ReadIndex(func() bool { return !in.ended }, func(err error) {
		in.confirmed = err == nil
		if err != nil {
			in.err = err
		}
	})
	return nil
}

// serveInquiries responds to the inquiries that are ready, and starts the search for the others. It
// runs at the end of each turn.
func (sm *stateMachine) serveInquiries() {
	if sm.keys == nil || !sm.raft.Ready() {
		return
	}
	r := &sm.keys.replying
	r.noteReplicated(sm.retryIndex(), sm.raft.Applied(), sm.highWatermark)
	r.noteProgress(sm.raft.Now(), min(sm.retryIndex(), sm.raft.Applied()), sm.raft.LastIndex())
	var unsearched []*inquiry
	r.inquiries = slices.DeleteFunc(r.inquiries, func(in *inquiry) bool {
		switch {
		case in.err != nil:
			sm.noteRejection(sm.raft.Now(), in.err)
			in.fail(in.err)
		case !in.scheme.Equal(sm.keys.pending.Scheme()):
			in.fail(errKeySource)
		case !in.searched && sm.raft.Now().Sub(in.admitted) >= keyround.Timeout:
			in.fail(ErrKeysBehind) // its caller has given up, and its lookup keeps all later memtables
		case !in.searched && !r.searching:
			unsearched = append(unsearched, in)
			return false
		case !in.searched || !in.confirmed || !in.respond(in):
			return false
		}
		r.end(in)
		return true
	})
	if len(unsearched) > 0 {
		sm.startSearch(unsearched)
	}
}

// noteReplicated advances r.replicated. The entries up to enough are on min.insync.replicas replicas.
func (r *replying) noteReplicated(enough, applied seglog.Index, highWatermark batch.Offset) {
	if enough >= r.nextIndex {
		r.replicated, r.nextOffset, r.nextIndex = r.nextOffset, highWatermark, applied
	}
	if enough >= applied {
		r.replicated = highWatermark
	}
}

// noteProgress updates r.stall for a log that ends at last.
func (r *replying) noteProgress(now time.Time, done, last seglog.Index) {
	if done > r.done || done >= last {
		r.done, r.stall = done, failure{}
	}
	if done < last {
		r.stall = r.stall.orFrom(now)
	}
}

func (r *replying) end(in *inquiry) {
	in.lookup.Close()
	in.ended, r.bytes = true, r.bytes-in.bytes
}

// failInquiries ends all inquiries of a replica that has stopped serving.
func (r *replying) failInquiries(err error) {
	for _, in := range r.inquiries {
		in.fail(err)
		r.end(in)
	}
	*r = replying{searching: r.searching}
}

// startSearch starts a job that searches the runs. It owns the inquiries' fingerprints meanwhile.
func (sm *stateMachine) startSearch(inquiries []*inquiry) {
	k, index := sm.keys, sm.keys.index
	k.replying.searching = true
	sm.host.RunKeyJob(KeyInquiry, func() {
		var err error
		for _, in := range inquiries {
			if in.fingerprints == nil {
				in.fingerprints = in.scheme.Fingerprints(in.keys)
			}
			if err = in.lookup.Run(in.fingerprints); err != nil {
				break
			}
		}
		sm.loop.Post(func(now time.Time) {
			k.replying.searching = false
			for _, in := range inquiries {
				in.searched = true
				if err != nil {
					in.err = errLookupFailed
				}
			}
			if index == k.index {
				sm.checkKeyJob(now, err)
			}
		})
	})
}

package keydedup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file tells other partitions and clients which keys a leader holds. The leader searches its
// runs, confirms its leadership meanwhile if that is needed, and then responds within one turn. It
// never waits for its own queue, because that may be waiting for the partition that asks.
//
// The partition posts each request to the loop as an Inquiry, and keyReplier takes it from there.

const (
	// MaxInquiryBytes limits the inquiries that wait in one partition. Each counts inquiryBytes,
	// and for each key its length and inquiryKeyBytes.
	MaxInquiryBytes = 32 << 20
	inquiryBytes    = 4 << 10
	inquiryKeyBytes = 48
	// maxLoopInquiryBytes is the largest inquiry that is hashed on the loop goroutine.
	maxLoopInquiryBytes = 32 << 10
)

// Inquiry is the query of another partition or the lookup of a client.
type Inquiry struct {
	// query has only Keys for a lookup.
	query keyround.Query
	// respond is called in every turn in which the inquiry is searched and awaits no confirmation,
	// until it returns true. Otherwise fail is called.
	respond func(*keyReplier, *Inquiry) bool
	fail    func(error)

	admitted     time.Time
	bytes        int
	scheme       *keyrules.Scheme
	lookup       *keyindex.Lookup
	fingerprints []keyindex.Fingerprint

	confirming, confirmed, searched, ended bool
	err                                    error
}

// HeldKey describes an idempotency key that a partition holds.
type HeldKey struct {
	// Offset is that of the key's record, which may have been deleted since.
	Offset batch.Offset
	// Remaining is the log time until the key expires, unless it is evicted before.
	Remaining time.Duration
}

// NewQuery returns the inquiry for another partition of the topic. done is called once, with the
// zero Reply after a failure.
func NewQuery(q keyround.Query, done func(keyround.Reply)) *Inquiry {
	return &Inquiry{
		query:   q,
		bytes:   inquirySize(q.Keys),
		respond: func(rp *keyReplier, in *Inquiry) bool { return rp.respondToQuery(in, done) },
		fail:    func(error) { done(keyround.Reply{}) },
	}
}

// ErrUnreplicated means that a key's record is on too few replicas to tell a client about it.
var ErrUnreplicated = errors.New("the idempotency key is on fewer replicas than min.insync.replicas")

// NewLookup returns the inquiry for a client, which waits while the key's batch is in flight.
// Unless ctx ends first, done is called once, with nil if the partition does not hold the key.
func NewLookup(ctx context.Context, key []byte, done func(*HeldKey, error)) *Inquiry {
	respond := func(rp *keyReplier, in *Inquiry) bool {
		switch f := rp.findInLog(in, 0); f.State {
		case keyround.Busy:
			return ctx.Err() != nil // try again in the next turn, unless the caller has left
		case keyround.Unavailable:
			done(nil, ErrUnreplicated)
		case keyround.Stored:
			done(&HeldKey{Offset: f.Offset, Remaining: rp.keys.pending.Remaining(f.Offset, rp.partition.LogTime(rp.raft.Now()))}, nil)
		default:
			done(nil, nil)
		}
		return true
	}

	keys := [][]byte{slices.Clone(key)}
	return &Inquiry{
		query:   keyround.Query{Keys: keys},
		bytes:   inquirySize(keys),
		respond: respond,
		fail:    func(err error) { done(nil, err) },
	}
}

func inquirySize(keys [][]byte) int {
	bytes := inquiryBytes
	for _, key := range keys {
		bytes += inquiryKeyBytes + len(key)
	}
	return bytes
}

// Bytes returns what the inquiry counts toward MaxInquiryBytes.
func (in *Inquiry) Bytes() int64 { return int64(in.bytes) }

// Fail ends an inquiry that Admit has not accepted.
func (in *Inquiry) Fail(err error) { in.fail(err) }

// Admit accepts an inquiry if this replica leads and has idempotency keys.
func (k *State) Admit(now time.Time, in *Inquiry) error {
	if err := k.raft.CheckReady(); err != nil {
		return err
	}

	if !k.host.MetadataStale() { // a partition without batches must learn new settings too
		k.StageSettings()
		k.partition.Propose()
	}
	if !k.pending.Enabled() {
		return ErrSource
	}
	return k.replier.admit(now, in)
}

// ServeInquiries must run at the end of each turn. The entries up to enough are on
// min.insync.replicas replicas.
func (k *State) ServeInquiries(enough raftid.Index, highWatermark batch.Offset) {
	if !k.raft.Ready() {
		return
	}
	k.replier.serve(enough, highWatermark)
}

// replyingLeader is what a keyReplier needs from the rest of the State.
type replyingLeader interface {
	// intents returns the round of the partition's keyAsker, which may be nil.
	intents() *keyround.Round
	// checkKeyJob lets the errors of searches count against the replica's health.
	checkKeyJob(now time.Time, err error)
}

func (k *State) intents() *keyround.Round { return k.asker.round }

// replierHost is the part of Host that a keyReplier uses.
type replierHost interface {
	Partition() int32
	RunKeyJob(kind Job, job func())
}

// keyReplier holds a leader's inquiries, which all end when it steps down. The loop goroutine owns
// it.
type keyReplier struct {
	leader    replyingLeader
	partition Log
	host      replierHost
	raft      *raftgroup.Core
	keys      *logKeys
	meetings  *keyround.Meetings

	inquiries []*Inquiry
	bytes     int
	searching bool // a JobInquiry job runs
	progress  replicationProgress
}

// admit starts the two things that a response waits for: the search for the keys, and any
// confirmation of this leader. serve goes on from there.
func (rp *keyReplier) admit(now time.Time, in *Inquiry) error {
	k := rp.keys
	if rp.bytes >= MaxInquiryBytes {
		return ErrKeysBehind
	}
	rp.inquiries = append(rp.inquiries, in)
	rp.bytes += in.bytes

	in.admitted = now
	in.scheme = k.pending.Scheme()
	in.lookup = k.index.NewLookup()

	q := &in.query
	switch {
	case q.Secret == in.scheme.SecretID():
		in.fingerprints = q.Fingerprints
	case in.bytes <= maxLoopInquiryBytes:
		in.fingerprints = in.scheme.Fingerprints(q.Keys)
	}

	// A probe waits behind a running search, or it would report a hung disk as available.
	if len(in.fingerprints) == len(q.Keys) && (len(q.Keys) > 0 || !rp.searching) {
		in.searched = in.lookup.TryInMemory(in.fingerprints)
	}

	if rp.needsConfirmation(q) {
		rp.confirm(in)
	}
	return nil
}

// needsConfirmation reports whether this leader, if it were deposed, could call a key free that its
// successor holds. A successor learns keys without asking the other partitions, so their meetings
// do not cover those.
func (rp *keyReplier) needsConfirmation(q *keyround.Query) bool {
	applied := rp.keys.applied
	return applied.Learning() || q.NeedsConfirmation(applied.Revision(), applied.Settings().Hashed)
}

// confirm holds back the response until a majority has confirmed this leader.
func (rp *keyReplier) confirm(in *Inquiry) {
	in.confirming = true
	rp.raft.ReadIndex(func() bool { return !in.ended }, func(err error) {
		in.confirming = false
		in.confirmed = err == nil
		if err != nil {
			in.err = err
		}
	})
}

// serve responds to the inquiries that are ready, and starts the search for the others. The entries
// up to enough are on min.insync.replicas replicas.
func (rp *keyReplier) serve(enough raftid.Index, highWatermark batch.Offset) {
	applied := rp.raft.Applied()
	rp.progress.noteReplicated(enough, applied, highWatermark)
	rp.progress.noteStall(rp.raft.Now(), min(enough, applied), rp.raft.LastIndex())

	// An inquiry stays in the list until it has failed or has its response.
	var unsearched []*Inquiry
	rp.inquiries = slices.DeleteFunc(rp.inquiries, func(in *Inquiry) bool {
		switch {
		case in.err != nil:
			rp.partition.NoteRejection(rp.raft.Now(), in.err)
			in.fail(in.err)
		case !in.scheme.Equal(rp.keys.pending.Scheme()):
			in.fail(ErrSource)
		case !in.searched && rp.raft.Now().Sub(in.admitted) >= keyround.Timeout:
			in.fail(ErrKeysBehind) // its caller has given up, and its lookup keeps all later memtables
		case !in.searched && !rp.searching:
			unsearched = append(unsearched, in)
			return false
		case !in.searched || in.confirming || !in.respond(rp, in):
			return false
		}
		rp.end(in)
		return true
	})

	if len(unsearched) > 0 {
		rp.startSearch(unsearched)
	}
}

// respondToQuery passes the reply to done and returns true, unless the reply needs a confirmation
// first.
func (rp *keyReplier) respondToQuery(in *Inquiry, done func(keyround.Reply)) bool {
	reply := rp.reply(in)
	if reply.Unconfirmed && reply.HasStored() {
		in.confirming = true
		rp.raft.Defer(func(time.Time) { rp.confirm(in) }) // this turn sends nothing more
		return false
	}

	done(reply)
	return true
}

// reply returns the state of each key of a query that is searched.
func (rp *keyReplier) reply(in *Inquiry) keyround.Reply {
	k := rp.keys
	q := in.query

	// The settings must be committed here, and not about to change. They include the number of
	// partitions, so a new partition stores no key before this one durably knows that it must ask
	// it.
	if q.Agreement != k.applied.Settings().Agreement() || q.Agreement != k.pending.Settings().Agreement() {
		return keyround.Reply{}
	}

	// The other leader may store keys after this reply, which its predecessor would not find.
	rp.meetings.NoteQuery(q)

	reply := keyround.Reply{OK: true, Unconfirmed: !in.confirmed}
	if in.scheme.Hashed() {
		reply.Term = rp.raft.Term()
	}

	own := rp.host.Partition()
	for i, fp := range in.fingerprints {
		f := rp.findInLog(in, i)
		switch {
		case f.State == keyround.Free:
			// The log lacks the key, but this leader may intend to store it too.
			f.State = rp.leader.intents().Contest(fp, own, q.From)
		case f.State == keyround.Busy && rp.progress.stall.overdue(rp.raft.Now()):
			// Otherwise each retry of a duplicate would hold up the other partition's queue again.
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
func (rp *keyReplier) findInLog(in *Inquiry, i int) keyround.Finding {
	k := rp.keys
	f := keyround.Finding{Key: int32(i)}
	row, committed := in.lookup.Find(i, in.fingerprints[i])
	_, proposed := k.head[in.fingerprints[i]]

	// The other partition drops its record if the key is Stored, and stores it if the key is Free.
	// So whatever may still change is Busy.
	switch {
	case !committed || row.Offset < k.applied.Floor():
		if proposed {
			f.State = keyround.Busy
		}
	case row.Offset < k.pending.Floor(): // the entry that removes the key may still be lost
		f.State = keyround.Busy
	case row.Offset < rp.progress.replicated:
		f.State = keyround.Stored
		f.Offset = row.Offset
		f.Checksum = row.Checksum
	case !rp.partition.HasMinISR():
		// The record is on too few replicas, and the ISR is too small to change that soon.
		f.State = keyround.Unavailable
	default:
		f.State = keyround.Busy
	}
	return f
}

func (rp *keyReplier) end(in *Inquiry) {
	in.lookup.Close()
	in.ended = true
	rp.bytes -= in.bytes
}

// failAll ends all inquiries of a replica that has stopped serving.
func (rp *keyReplier) failAll(err error) {
	for _, in := range rp.inquiries {
		in.fail(err)
		rp.end(in)
	}
	rp.inquiries = nil
	rp.bytes = 0
	rp.progress = replicationProgress{}
}

// startSearch starts a job that searches the runs. It computes the fingerprints that an inquiry
// lacks, which the loop must not read meanwhile. Those of a query are shared, and never modified.
func (rp *keyReplier) startSearch(inquiries []*Inquiry) {
	index := rp.keys.index
	rp.searching = true

	rp.host.RunKeyJob(JobInquiry, func() {
		var err error
		for _, in := range inquiries {
			if in.fingerprints == nil {
				in.fingerprints = in.scheme.Fingerprints(in.query.Keys)
			}
			if err = in.lookup.Run(in.fingerprints); err != nil {
				break
			}
		}

		rp.partition.Post(func(now time.Time) {
			rp.searching = false
			for _, in := range inquiries {
				in.searched = true
				if err != nil {
					in.err = errLookupFailed
				}
			}
			if index == rp.keys.index { // or else a snapshot has replaced it, and the error means nothing
				rp.leader.checkKeyJob(now, err)
			}
		})
	})
}

// replicationProgress follows how much of a leader's log is on min.insync.replicas replicas.
type replicationProgress struct {
	// The records below replicated are on min.insync.replicas replicas. Those below nextOffset are
	// once the entry nextIndex is.
	replicated, nextOffset batch.Offset
	nextIndex              raftid.Index
	// The entries up to done are applied and on min.insync.replicas replicas. stall is the time for
	// which later entries have waited without any of them getting there.
	done  raftid.Index
	stall failure
}

// noteReplicated advances p.replicated. The entries up to enough are on min.insync.replicas
// replicas.
func (p *replicationProgress) noteReplicated(enough, applied raftid.Index, highWatermark batch.Offset) {
	// Under load, enough may never catch up with applied. So p.replicated follows in steps, each
	// to an earlier high watermark whose entry is known.
	if enough >= p.nextIndex {
		p.replicated = p.nextOffset
		p.nextOffset = highWatermark
		p.nextIndex = applied
	}

	if enough >= applied {
		p.replicated = highWatermark
	}
}

// noteStall updates p.stall for a log that ends at last.
func (p *replicationProgress) noteStall(now time.Time, done, last raftid.Index) {
	if done > p.done || done >= last {
		p.done = done
		p.stall = failure{}
	}
	if done < last {
		p.stall = p.stall.orFrom(now)
	}
}

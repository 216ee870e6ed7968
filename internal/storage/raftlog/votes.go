package raftlog

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// newVote returns the newest term and vote in w.flushing, and whether they are yet to be recorded.
// The commit index needs a record only at membership entries (commit.go): a single voter commits its
// whole log again, and otherwise the leader resends it.
func (w *Writer) newVote() (term, vote uint64, changed bool) {
	term, vote = w.term, w.vote
	for _, m := range w.flushing {
		if m.GetTerm() != 0 {
			term, vote = m.GetTerm(), m.GetVote()
		}
	}
	return term, vote, term != w.term || vote != w.vote
}

// onlyVotes reports whether w's next flush holds a vote or pre-vote and does not change the log.
// Such a flush skips the queue: if votes take longer than the spread of the election timeouts, every
// replica campaigns before it hears of the others, and no candidate wins.
func (w *Writer) onlyVotes() bool {
	if len(w.flushing) > 0 || len(w.pending) != 1 || changesLog(w.pending[0]) {
		return false
	}
	return slices.ContainsFunc(w.pending[0].GetResponses(), func(r *pb.Message) bool {
		return r.GetType() == pb.MsgVoteResp || r.GetType() == pb.MsgPreVoteResp
	})
}

// shareVoteSync records the vote of w, which the caller has taken from the queue, and then puts w
// back at the front. One flusher does that for all writers with a vote, while the others go on. So
// any number of elections share a sync, and a hung state file holds only one flusher.
func (f *Flushers) shareVoteSync(w *Writer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.voting = append(f.voting, w)
	m := &f.meter
	if m.votingSince.Load() != 0 {
		return
	}
	for len(f.voting) > 0 {
		writers := f.voting
		f.voting = nil
		m.votingSince.Store(m.now.Load())
		f.mu.Unlock()
		err := recordVotes(f.state, writers...)
		if err != nil {
			for _, w := range writers {
				f.finishFlush(w, err)
			}
		}
		f.mu.Lock()
		if err == nil {
			m.record(m.since(&m.votingSince))
			voted := make([]job, len(writers))
			for i, w := range writers {
				w.flushingSince.Store(0)
				voted[i] = w
			}
			f.waiting = append(voted, f.waiting...)
			f.work.Broadcast()
		}
	}
	m.votingSince.Store(0)
}

package raftlog

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// coalesce adds m, or a roll if m is nil, to the messages of the next flush, which writes all their
// data before it delivers any response. On a full disk that can take days, while Raft keeps
// producing messages: a leader sends an empty MsgApp for each heartbeat response, replicas request
// votes, and terms rise. So each message that changes the log is followed by at most one that does
// not and at most one roll; later ones are merged into these.
func coalesce(pending []*pb.Message, m *pb.Message) []*pb.Message {
	if changesLog(m) {
		return append(pending, m)
	}
	for _, p := range slices.Backward(pending) {
		switch {
		case changesLog(p):
			return append(pending, m)
		case m == nil && p == nil: // no entries since the last roll
			return pending
		case m != nil && p != nil:
			mergeInto(p, m)
			return pending
		}
	}
	return append(pending, m)
}

// changesLog reports whether m carries entries or a snapshot.
func changesLog(m *pb.Message) bool { return m.GetSnapshot() != nil || len(m.GetEntries()) > 0 }

// mergeInto merges m into an earlier message. Neither may change the log.
func mergeInto(earlier, m *pb.Message) {
	if m.GetTerm() != 0 { // the newest wins, as in newVote
		earlier.Term, earlier.Vote, earlier.Commit = m.Term, m.Vote, m.Commit
	}
	for _, r := range m.GetResponses() {
		earlier.Responses = addResponse(earlier.Responses, r)
	}
}

// addResponse adds r to responses that are delivered together, and removes the one that r
// supersedes. Apart from those of the first message, each replica gets at most one response and one
// rejection per type. The remaining responses keep their order.
//
// This is safe because a response to another replica could as well be lost in the network, and the
// newest is always kept. A response to the local replica reports that its log or vote is durable:
// the newest of a term subsumes the others, and those of older terms are ignored.
func addResponse(responses []*pb.Message, r *pb.Message) []*pb.Message {
	at := slices.IndexFunc(responses, func(old *pb.Message) bool {
		return old.GetType() == r.GetType() && old.GetTo() == r.GetTo() && old.GetReject() == r.GetReject()
	})
	if at < 0 {
		return append(responses, r)
	}
	// A response to a late message or a probe may acknowledge less than the one already queued.
	old := responses[at]
	if r.GetType() == pb.MsgAppResp && !r.GetReject() && old.GetTerm() == r.GetTerm() && old.GetIndex() > r.GetIndex() {
		return responses
	}
	return append(slices.Delete(responses, at, at+1), r)
}

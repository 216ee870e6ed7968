// Package controller is this node's replica of the metadata group: the raftgroup.StateMachine that
// applies the commands of package metadata and publishes the result as a metadata.View.
//
// The path of a command: Propose queues it in call order. The loop proposes it, Raft commits
// it, and the loop applies it, calls the Listener, publishes the View and completes the Proposal.
//
// A node that forwards a command to the leader and gets no response must retry, but the first
// attempt may have committed. The node therefore confirms the commit index before its first
// attempt, say 40, and passes it to ProposeOnce with every attempt. Suppose that the leader commits
// the command at index 41 and crashes. Every replica remembers the hashes of the last commands that
// it applied, so the next leader finds the same command after index 40 and returns its result. An
// identical command at index 39 would not count, since it committed before the first attempt.
//
// Invariants:
//
//  1. Every replica applies the same commands in the same order. A command that this version does
//     not know takes the replica offline, because skipping it would make the metadata diverge.
//  2. The Listener gets a change before View shows it, and View shows it before its proposer gets
//     the result.
//  3. Once Raft has accepted a command, its proposer gets the result, raftgroup.ErrLeadershipLost
//     or raftgroup.ErrStopped, never an error that means "not accepted".
//  4. ProposeOnce does not append a command that the log already holds after the caller's index. If
//     the history does not reach back that far, it fails with ErrOutcomeUnknown (history.go).
package controller

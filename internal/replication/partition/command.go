package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// command is a log entry that changes a partition's state without adding records. Batches, and the
// keys and duplicates frames that go with them, bypass this interface to save its allocation.
//
// The leader calls stageCommand and then proposeStaged, on the loop goroutine and only while it is
// ready. After the commit every replica, the leader included, decodes the entry and applies it. It
// does so again after a restart, unless a snapshot follows the entry. State that must outlast the
// entry therefore belongs in Snapshot, Restore and newStateMachine too.
//
// To add a kind of command, take these steps. A test fails if one is missing.
//
//  1. Give it a number and a row in seglog/kind.go. Set keepsDedupState there, unless it changes the
//     producer state or the idempotency keys; then it needs a case in lossrules/replay.go instead.
//  2. Write its type and its decode function. leaderChangeCommand is a short example.
//  3. Add its row to decoders.
//  4. Add its case to the simulator's model, table.command in testutil/sim/ledger.go.
//  5. Describe its payload in docs/design/formats.md.
//
// An older release drops appends with a kind that it does not know, and cannot open a log that has
// one. So the leader must not stage a new kind before the cluster version says that all nodes know
// it. A partition learns that from Host.Rules, as stageRules does, or from one of its Settings that
// stays off until then.
type command interface {
	kind() seglog.Kind
	// appendTo appends the payload to dst and returns the result.
	appendTo(dst []byte) []byte
	// addToPending adds the command to the leader's pending state, so that later decisions count on
	// it. It is called again whenever that state is rebuilt after resetPending.
	addToPending(sm *stateMachine)
	// apply changes the committed state, in the same way on every replica. An error takes the
	// replica offline, and must leave the state unchanged.
	apply(sm *stateMachine, now time.Time) error
}

// decoders has a row for each kind of command. A decoder returns an error for any payload that this
// release does not write, and must not retain the payload.
var decoders = map[seglog.Kind]func(payload []byte) (command, error){
	seglog.KindRules:           decodeRules,
	seglog.KindClock:           decodeClock,
	seglog.KindExpire:          decodeExpire,
	seglog.KindEvict:           decodeEvict,
	seglog.KindLogStart:        decodeLogStart,
	seglog.KindRaiseWatermarks: decodeRaiseWatermarks,
	seglog.KindChecksum:        decodeChecksum,
	seglog.KindDigests:         decodeDigests,
	seglog.KindLeaderChange:    decodeLeaderChange,
	seglog.KindCompact:         decodeCompact,
	seglog.KindKeySettings:     decodeKeySettings,
	seglog.KindBegin:           decodeBegin,
	seglog.KindAborted:         decodeAborted,
	seglog.KindShare:           decodeShare,
	seglog.KindLostRange:       decodeLostRange,
	seglog.KindAppendTime:      decodeAppendTime,
}

// appliedObserver is a command with more to do on the replica that staged it, after apply. leads is
// false if that replica has stepped down since, so that its pending state lacks the command.
type appliedObserver interface {
	applied(sm *stateMachine, leads bool)
}

// withdrawnObserver is a command whose waiters must be told if Raft drops its proposal.
type withdrawnObserver interface {
	withdrawn(sm *stateMachine, reason error)
}

// errPayload is a decoder's error if it has nothing to add to the text of newerCommand.
var errPayload = errors.New("invalid payload")

// decodeNumber decodes a payload that is one number, which must not be negative.
func decodeNumber(payload []byte) (int64, error) {
	if len(payload) != 8 || binary.BigEndian.Uint64(payload) > math.MaxInt64 {
		return 0, errPayload
	}
	return int64(binary.BigEndian.Uint64(payload)), nil
}

// stageCommand adds c to the next proposal and to the pending state.
func (sm *stateMachine) stageCommand(c command) {
	data := raftlog.EncodeCommand(c.kind(), c.appendTo(nil))
	sm.addToProposal(data, inFlight{base: sm.next, next: sm.next, command: c})
}

// commandInFlight reports whether this replica has proposed a command of a kind, and not yet
// applied it.
func (sm *stateMachine) commandInFlight(kind seglog.Kind) (found bool) {
	sm.flight.eachUnapplied(func(f *inFlight) {
		found = found || f.command != nil && f.command.kind() == kind
	})
	return found
}

func (sm *stateMachine) applyCommand(now time.Time, encoded raftlog.Command) error {
	decode, known := decoders[encoded.Kind]
	if !known {
		return newerCommand(encoded, nil)
	}

	c, err := decode(encoded.Payload)
	if err != nil {
		return newerCommand(encoded, err)
	}
	return c.apply(sm, now)
}

// newerCommand returns the error for an entry that this release cannot decode. cause may be nil.
func newerCommand(c raftlog.Command, cause error) error {
	err := fmt.Errorf("%w: kind %d version %d, payload of %d bytes",
		raftgroup.ErrNewerLog, c.Kind, c.Version, len(c.Payload))
	if cause == nil || errors.Is(cause, errPayload) {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}

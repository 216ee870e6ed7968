package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// deletedBelow returns the offset below which retention or DeleteRecords has deleted all records. It
// is below the log start offset if a loss has raised that.
func (sm *stateMachine) deletedBelow() batch.Offset { return sm.lost.DeletedBelow(sm.LogStart()) }

// lostRangeCommand replaces the lost range. Only the commands that give up records widen it. A leader
// narrows it for a deletion, and so needs no check of the cluster version.
//
// A log start entry leaves the range alone, because those commands and every restore write one too.
type lostRangeCommand struct{ lost lostrange.Range }

func decodeLostRange(payload []byte) (command, error) {
	lost, err := lostrange.Parse(payload)
	return lostRangeCommand{lost}, err
}

func (lostRangeCommand) kind() seglog.Kind { return seglog.KindLostRange }

func (c lostRangeCommand) appendTo(dst []byte) []byte { return c.lost.AppendTo(dst) }

func (c lostRangeCommand) addToPending(sm *stateMachine) { sm.proposedLost = c.lost }

func (c lostRangeCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.lost = c.lost
	sm.startMoved = true // a deletion may wait for this entry alone
	return nil
}

func (lostRangeCommand) withdrawn(sm *stateMachine, reason error) { sm.failDeletions(reason) }

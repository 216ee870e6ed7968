package offlinecmd

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
)

// undecidedTransaction is a transaction whose records stay, but which is aborted unless its
// coordinator still knows the outcome.
type undecidedTransaction struct {
	ProducerID int64 `json:"producer_id"`  // the producer whose records in the range may be aborted
	From       int64 `json:"first_offset"` // the start of the range
	To         int64 `json:"last_offset"`  // the end of the range, inclusive
}

// participantLoss is a partition with open transactions whose coordinator loses records.
type participantLoss struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Undecided holds the records that read_committed consumers may lose.
	Undecided []undecidedTransaction `json:"undecided_transactions"`
}

// undecidedExplanation follows each list of undecided transactions in a plan.
const undecidedExplanation = "an undecided transaction is aborted, even if it was committed, unless its coordinator still knows the outcome\n"

func newUndecided(transactions []offlinelog.Transaction) (undecided []undecidedTransaction) {
	for _, t := range transactions {
		undecided = append(undecided, undecidedTransaction{ProducerID: int64(t.Producer), From: int64(t.Offsets.First), To: int64(t.Offsets.Next) - 1})
	}
	return undecided
}

func newParticipantLosses(participants []offline.ParticipantLoss) (losses []participantLoss) {
	for _, p := range participants {
		losses = append(losses, participantLoss{Topic: p.Topic, Partition: p.Partition, Undecided: newUndecided(p.Undecided)})
	}
	return losses
}

// describeUndecided names the records of some transactions, as an item in a list of losses.
func describeUndecided(undecided []undecidedTransaction) string {
	var ranges []string
	for _, t := range undecided {
		ranges = append(ranges, fmt.Sprintf("offsets %d to %d of producer %d", t.From, t.To, t.ProducerID))
	}
	return "possibly, for read_committed consumers, the undecided transactions at " + strings.Join(ranges, ", ")
}

// describeParticipants returns the lines about other partitions, each after indent.
func (a acceptedLoss) describeParticipants(indent string) string {
	var b strings.Builder
	for _, p := range a.Participants {
		_ = escape.Linef(&b, "%s%s/%d loses %s", indent, p.Topic, p.Partition, describeUndecided(p.Undecided))
	}
	if len(a.Participants) > 0 {
		b.WriteString(indent + undecidedExplanation)
	}
	if a.ParticipantsIncomplete {
		b.WriteString(indent + "this coordinator's open transactions on other nodes or in unreadable partitions are not listed, " +
			"and may be aborted even if they were committed\n")
	}
	return b.String()
}

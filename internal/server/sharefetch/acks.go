package sharefetch

import (
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// ackRules says which acknowledgments a request may have.
type ackRules struct {
	// renews is the request's IsRenewAck, which v1 lacks.
	renews bool
	// renewalEnabled is the group's share.renew.acknowledge.enable.
	renewalEnabled bool
}

// appendAcks validates the acknowledgment of the offsets from first to last, and appends it to the
// earlier ones of its partition. It has one type for all offsets, or one for each.
func (r ackRules) appendAcks(acks []share.Ack, first, last int64, types []int8) ([]share.Ack, failure) {
	switch {
	case first < 0 || first > last || last == math.MaxInt64:
		return nil, invalid("invalid range of acknowledged offsets")
	case len(acks) > 0 && batch.Offset(first) < acks[len(acks)-1].Next:
		return nil, invalid("acknowledged offsets must ascend and must not overlap")
	case len(types) != 1 && int64(len(types)) != last-first+1:
		return nil, invalid("an acknowledgment needs one type, or one type for each offset")
	}

	for i, t := range types {
		ack := share.Ack{Type: share.AckType(t)}
		ack.First = batch.Offset(first) + batch.Offset(i)
		ack.Next = ack.First + 1
		if len(types) == 1 {
			ack.Next = batch.Offset(last) + 1
		}
		if rejection := r.checkType(ack.Type); rejection.failed() {
			return nil, rejection
		}

		if n := len(acks) - 1; n >= 0 && acks[n].Next == ack.First && acks[n].Type == ack.Type {
			acks[n].Next = ack.Next
		} else {
			acks = append(acks, ack)
		}
	}
	return acks, failure{}
}

func (r ackRules) checkType(t share.AckType) failure {
	switch {
	case t < share.Gap || t > share.Renew:
		return invalid("unknown acknowledgment type")
	case t == share.Renew && !r.renews:
		return invalid("renewing a lock needs version 2 of the request, with IsRenewAck set")
	case t == share.Renew && !r.renewalEnabled:
		return failure{errcode.InvalidRecordState, "the group has share.renew.acknowledge.enable=false"}
	}
	return failure{}
}

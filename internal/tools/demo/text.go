package demo

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// rowOf words an attempt. response is nil while the request is in flight.
func rowOf(r *Request, response *Response, a Attempt, before, after observation) Row {
	row := Row{
		Attempt: fmt.Sprint(r.Number), BatchCarries: describeBatch(r),
		LeaderExpects: describeExpected(r, before), LogAfter: "empty",
		LeaderDoes: describeAction(r, a) + ", " + describeEnding(response, after),
	}
	if r.Retry {
		row.Attempt += ", retry"
	} else if r.Sequence > 0 {
		row.Attempt += ", next"
	}
	if a.LogEnd > 0 {
		row.LogAfter = span(0, a.LogEnd-1)
	}
	return row
}

func describeBatch(r *Request) string {
	records := humanize.Count(int64(len(r.Payments)), "record")
	if r.IdempotencyKey != "" {
		records += ", key " + r.IdempotencyKey
	}
	if r.Partition != 0 {
		records += fmt.Sprint(", to partition ", r.Partition)
	}
	if r.Payments[0] == conflicting {
		records += ", amount " + conflicting.Amount
	}
	switch {
	case r.ProducerID < 0:
		return "no pid or seq, " + records
	case r.Epoch > 0:
		return fmt.Sprintf("pid %s, epoch %d, seq %d, %s", abbreviate(r.ProducerID), r.Epoch, r.Sequence, records)
	default:
		return fmt.Sprintf("pid %s, seq %d, %s", abbreviate(r.ProducerID), r.Sequence, records)
	}
}

// abbreviate returns the last four digits of a producer ID, which has up to 16.
func abbreviate(id batch.ProducerID) string { return fmt.Sprintf("...%04d", id%10_000) }

func describeExpected(r *Request, before observation) string {
	state, known := before.producers[r.ProducerID]
	switch {
	case r.ProducerID < 0:
		return "anything"
	case !known:
		return "seq 0 (new pid)"
	case state.epoch != r.Epoch:
		return fmt.Sprintf("epoch %d, seq %d, or a new epoch", state.epoch, state.next)
	default:
		return fmt.Sprintf("seq %d", state.next)
	}
}

func describeAction(r *Request, a Attempt) string {
	switch {
	case a.Action == ActionAppended && len(r.Payments) == 1:
		return fmt.Sprintf("appends at offset %d", a.Offset)
	case a.Action == ActionAppended:
		return "appends at offsets " + span(a.Offset, a.Offset+batch.Offset(len(r.Payments))-1)
	case a.Action == ActionDeduplicated:
		return fmt.Sprintf("finds seq %d in its window", r.Sequence)
	case a.Action == ActionDropped && a.Offset < 0:
		return "finds key in partition 0, stores nothing"
	case a.Action == ActionRejected && r.IdempotencyKey != "" && r.Payments[0] == conflicting:
		return "finds a conflict"
	case a.Action == ActionDropped:
		return fmt.Sprintf("knows key %s, stores nothing", r.IdempotencyKey)
	case len(a.Window) > 0 && r.Sequence < a.Window[0]:
		return fmt.Sprintf("no longer remembers seq %d", r.Sequence)
	default:
		return "stores nothing"
	}
}

func describeEnding(response *Response, after observation) string {
	waits := "waits"
	for _, n := range after.Nodes {
		if n.State != StateUp {
			waits = fmt.Sprintf("waits for node %d", n.ID)
		}
	}
	switch {
	case response == nil:
		return waits
	case response.Outcome == OutcomeAcknowledged && response.Offset < 0:
		return "acknowledges"
	case response.Outcome == OutcomeAcknowledged:
		return fmt.Sprintf("responds with offset %d", response.Offset)
	case response.Outcome == OutcomeTimedOut:
		return waits + ": timeout"
	default:
		return "rejects with " + response.Error
	}
}

func describeRequest(r *Request) string {
	verb := "sends"
	if r.Retry {
		verb = "retries"
	}
	return fmt.Sprintf("Producer %s %s a batch to node %d: %s.", r.Producer, verb, r.Node, describeBatch(r))
}

func describeResponse(request *Request, r Response) string {
	switch r.Outcome {
	case OutcomeAcknowledged:
		if r.Offset < 0 {
			return fmt.Sprintf("Node %d acknowledges attempt %d without an offset.", request.Node, request.Number)
		}
		return fmt.Sprintf("Node %d acknowledges attempt %d with offset %d.", request.Node, request.Number, r.Offset)
	case OutcomeTimedOut:
		return fmt.Sprintf("Attempt %d times out. Producer %s cannot tell whether the batch is stored.",
			request.Number, request.Producer)
	case OutcomeDisconnected:
		return fmt.Sprintf("Attempt %d gets no response.", request.Number)
	default:
		return fmt.Sprintf("Node %d rejects attempt %d with %s.", request.Node, request.Number, r.Error)
	}
}

func describeWindow(state producerState) string {
	if len(state.window) == 0 {
		return "nothing"
	}
	return "seq " + span(state.window[0].First, state.window[len(state.window)-1].Last)
}

func describeResult(r Result, lesson string, violations []string) string {
	text := fmt.Sprintf("%s of %s for %s", humanize.Count(int64(r.Copies), "charge"), r.Amount, r.Invoice)
	separator := " (offsets "
	if r.Copies == 1 {
		separator = " (offset "
	}
	for _, offset := range r.Offsets {
		text, separator = fmt.Sprint(text, separator, offset), ", "
	}
	if r.Copies > 0 {
		text += ")"
	}
	if len(violations) > 0 {
		return text + ". GUARANTEE BROKEN: " + strings.Join(violations, " ")
	}
	return text + ". " + lesson
}

func describeSummary(s Summary, p Payment) string {
	text := fmt.Sprintf("One invoice: %s of %s without idempotence, %d with it.",
		humanize.Count(int64(s.CopiesWithoutIdempotence), "charge"), p.Amount, s.CopiesWithIdempotence)
	text += fmt.Sprintf(" Sent again by applications: %s without idempotency keys, %d with them.", humanize.Count(int64(s.CopiesWithoutKeys), "charge"), s.CopiesWithKeys)
	if !s.GuaranteesHeld {
		text += " The brokers broke a guarantee."
	}
	return text
}

// span returns "3-5", or "3" if first and last are equal.
func span[N batch.Offset | batch.Sequence](first, last N) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d-%d", first, last)
}
